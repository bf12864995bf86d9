# SPDX-License-Identifier: AGPL-3.0-or-later
"""What a probe found, what that means for each profile, and what the inventory should say.  Pure."""

from __future__ import annotations

from collections.abc import Iterable, Mapping, Sequence, Set
from dataclasses import dataclass, field
from typing import Any, Literal

from controller.profiles import PROFILES, SwitchProfile
from controller.switches.device import Rejection

Json = dict[str, Any]
Answer = Literal["yes", "no", "unknown"]

IN_PORT = "match: in_port"
TABLES = "tables"
CAPACITY = "capacity"
REFLECTS = "reflects"
MISS = "table miss"
SOME_PORTS = "on some ports"
BARRIER = "barrier"
#: Without these a profile is still worth a try: a new switch may have no port that is up.
_NEED_A_PORT = frozenset({BARRIER, REFLECTS, IN_PORT})
_REMEDIES = {
    "forwards": "what no entry matches, so everything until entries stand, passes without a policy. Make the switch "
    "drop it (docs/hardware.md). Open vSwitch: fail_mode=secure, and no entry of others with NORMAL; Nexus: no "
    "default-miss continue-normal; Allied Telesis: no openflow failmode standalone",
    "unknown": "probe once more while the switch carries nothing, or read in its configuration that it drops what no "
    "entry matches (docs/hardware.md)",
}
#: What the controller writes into its copy of the inventory; an operator's does not name it.
_NOT_OF_THE_OPERATOR = {"maintenance", "isolated"}
_OF_ONE_PROFILE = {"openflow", "uplinks"}


def word(value: bool) -> Answer:
    """Return a fact as findings say it."""
    return "yes" if value else "no"


def outcome(refusal: Rejection | None) -> Answer:
    """Return what the refusal of an entry tells of what it tried, None: it was accepted.

    A full table refuses everything, and that tells nothing.
    """
    return "yes" if refusal is None else "unknown" if refusal.full else "no"


@dataclass(frozen=True, slots=True)
class Finding:
    """One capability and what the device did.

    ``number`` is set where ``found`` is an exact number; ``ports`` tells the answer of each port where they differ.
    """

    capability: str
    found: str
    detail: str = ""
    number: int | None = None
    ports: Mapping[int, Answer] = field(default_factory=dict)

    def beside(self, profile: SwitchProfile) -> Json:
        """Return it beside what a profile says; ``agrees`` is None where the two cannot be compared."""
        says = claims(profile).get(self.capability)
        known = says not in (None, "unknown") and self.found != "unknown"
        return {
            "capability": self.capability,
            "profile": says,
            "found": self.found,
            "agrees": says == self.found if known else None,
            "detail": self.detail,
        }


def claims(profile: SwitchProfile) -> Mapping[str, str]:
    """Return what a profile says of capabilities, by their names; it says nothing of others."""
    can = profile.capabilities
    return dict.fromkeys(profile.needs.abilities, "yes") | {
        TABLES: str(can.tables),
        "match: tcp_flags": word(can.tcp_flags),
        "match: ip_frag": word(can.fragments),
        "push_vlan": word(can.push_vlan),
        "fast-failover group": word(can.groups),
        "learn": word(can.learns),
        "goto": word(can.tables > 1),
        "atomic bundle": word(can.atomic_bundle),
        BARRIER: word(can.reliable_barrier),
        REFLECTS: can.reflects,
        IN_PORT: "yes",
        MISS: "drops",
    }


@dataclass(frozen=True, slots=True)
class Fit:
    """How a profile fits: the findings that it is ``missing``, and those that it needs and that are ``unknown``."""

    profile: str
    missing: tuple[str, ...]
    unknown: tuple[str, ...]

    @classmethod
    def of(cls, profile: SwitchProfile, findings: Mapping[str, Finding]) -> Fit:
        """Compare what a profile needs with what was found, by capability."""
        needs = profile.needs
        missing, unknown = [], []
        tables = findings.get(TABLES)
        if tables is None or tables.number is None:
            unknown.append(TABLES)
        elif tables.number < needs.tables:
            missing.append(f"{TABLES} ({needs.tables} needed, {tables.number} found)")
        enough = {"yes"} if needs.every_port else {"yes", SOME_PORTS}
        for name in (*sorted(needs.abilities), IN_PORT):
            found = findings[name].found if name in findings else "unknown"
            if found == "unknown":
                unknown.append(name)
            elif found not in (enough if name == IN_PORT else {"yes"}):
                missing.append(name)
        return cls(profile.name, tuple(missing), tuple(unknown))

    @property
    def lacks(self) -> tuple[str, ...]:
        """What keeps it from fitting, in words."""
        return (*self.missing, *(f"{name} (not found out)" for name in self.unknown))

    @property
    def fits(self) -> Answer:
        """``unknown`` where nothing is missing, but not everything was found out."""
        return "no" if self.missing else "unknown" if self.unknown else "yes"


@dataclass(frozen=True, slots=True)
class Conclusion:
    """What the findings mean: ``fits`` has every profile, the strongest first; ``present`` is that of the inventory."""

    fits: tuple[Fit, ...]
    present: str

    @classmethod
    def of(cls, findings: Iterable[Finding], present: str) -> Conclusion:
        """Judge every profile.  Who needs most of a switch does most with it; of equals the present one leads."""
        by_name = {one.capability: one for one in findings}
        strongest = sorted(PROFILES.values(), key=lambda one: (-len(one.needs.abilities), one.name != present))
        return cls(tuple(Fit.of(profile, by_name) for profile in strongest), present)

    @property
    def best(self) -> Fit | None:
        """The strongest profile for which nothing is missing, and unknown at most what needs a port that is up."""
        return next((one for one in self.fits if not one.missing and _NEED_A_PORT.issuperset(one.unknown)), None)

    def chosen(self, *, managed: bool) -> str | None:
        """The profile for the inventory, None where there is none: the best one.

        A switch that is ``managed`` by NETCONF keeps its own, which also names the device, or there is none.
        """
        present = next(one for one in self.fits if one.profile == self.present)
        best = self.best if not managed else None if present.missing else present
        return None if best is None else best.profile

    @property
    def missing(self) -> Mapping[str, Sequence[str]]:
        """What is missing for each profile that is stronger than the best; where none fits, for the easiest one."""
        told = self.fits[-1:] if self.best is None else self.fits[: self.fits.index(self.best)]
        return {one.profile: one.lacks for one in told}

    def __str__(self) -> str:
        """Say it to the operator."""
        if self.best is None:
            known = "no profile fits" if all(one.missing for one in self.fits) else "no profile is known to fit"
            return f"{known}; the inventory says {self.present}"
        far = f" (not found out: {', '.join(self.best.unknown)})" if self.best.unknown else ""
        if self.best.profile == self.present:
            return f"{self.present} fits best, as the inventory says{far}"
        now = next(one for one in self.fits if one.profile == self.present)
        fits = "does not fit" if now.fits == "no" else "fits too"
        return f"{self.best.profile} fits best{far}; the inventory says {self.present}, which {fits}"


def warnings(findings: Iterable[Finding]) -> list[str]:
    """Return what makes a switch unsafe, each with its remedy."""
    return [f"{MISS}: {one.found}, {one.detail}: {_REMEDIES[one.found]}" for one in findings
            if one.capability == MISS and one.found in _REMEDIES]  # fmt: skip


def declaration(
    present: Mapping[str, Any], profile: SwitchProfile, findings: Sequence[Finding], doubted: Set[int] = frozenset()
) -> Json:
    """Return what the inventory should say of a switch: what it says at ``present``, with what was found.

    ``maxEntries`` stays where the probe met no end of the room.  A port is named where ``in_port`` does not match it,
    and where the inventory said something of it.  Of ``doubted`` ports only the inventory can say ``yes``: there,
    packets of the controller are no proof.
    """
    found = {one.capability: one for one in findings}
    useless = _NOT_OF_THE_OPERATOR | (_OF_ONE_PROFILE if profile.name != present["profile"] else set())
    new = {key: value for key, value in present.items() if key not in useless}
    capacity, most = found.get(CAPACITY), profile.capabilities.most_entries
    room = new["maxEntries"] if capacity is None or capacity.number is None else capacity.number
    new |= {"profile": profile.name, "maxEntries": max(1, room if most is None else min(room, most))}
    if REFLECTS in found and found[REFLECTS].found != "unknown":
        new[REFLECTS] = found[REFLECTS].found
    ports = dict(new.get("ports", {}))
    for number, answer in found[IN_PORT].ports.items() if IN_PORT in found else ():
        port = ports.get(str(number), {})
        said = port.get("matchesInPort")
        if number in doubted and answer != "no":
            answer = said or "no"
        if answer == "no" or (answer == "yes" and said is not None):
            ports[str(number)] = {**port, "matchesInPort": answer}
    return new | ({"ports": ports} if ports else {})

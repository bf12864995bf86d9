# SPDX-License-Identifier: AGPL-3.0-or-later
"""Sites and racks, by the labels of hosts and switches.

A *place* is a site (``north``) or a rack (``north/r1``; ``/r1`` where no site is named).
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from dataclasses import asdict, dataclass
from typing import Any

from odyssey.model.hosts import CORDONED, DRAINING, OPEN, HostUse
from odyssey.model.inventory import Host, Inventory, Switch

SITE, RACK = "site", "rack"


def site_of(labels: Mapping[str, str]) -> str | None:
    """The site in which something with these labels stands, None if they name none."""
    return labels.get(SITE) or None


def rack_of(labels: Mapping[str, str]) -> str | None:
    """Its rack, None if they name none. Racks of the same name in two sites are two racks."""
    return f"{labels.get(SITE, '')}/{labels[RACK]}" if labels.get(RACK) else None


def places_of(labels: Mapping[str, str]) -> tuple[str, ...]:
    """Its site and its rack, as far as they are named."""
    return tuple(place for place in (site_of(labels), rack_of(labels)) if place is not None)


def kind_of(place: str) -> str:
    """Whether it is a site or a rack."""
    return RACK if "/" in place else SITE


def called(place: str) -> str:
    """A place as people call it: ``rack north/r1``."""
    return f"{kind_of(place)} {place.removeprefix('/')}"


def command(place: str, verb: str) -> str:
    """What people type to do something with it."""
    return f"odysseyctl {kind_of(place)} {verb} {place.removeprefix('/')}"


def known_places(inventory: Inventory) -> list[str]:
    """All sites and racks that labels name, sorted."""
    members: tuple[Host | Switch, ...] = (*inventory.hosts.values(), *inventory.fabric.switches.values())
    return sorted({place for one in members for place in places_of(one.labels)})


def hosts_in(inventory: Inventory, place: str) -> frozenset[str]:
    """The hosts of a place."""
    return frozenset(name for name, host in inventory.hosts.items() if place in places_of(host.labels))


def switches_in(inventory: Inventory, place: str) -> frozenset[str]:
    """The switches of a place."""
    return frozenset(name for name, switch in inventory.fabric.switches.items() if place in places_of(switch.labels))


@dataclass(frozen=True, slots=True)
class PlaceUse(HostUse):
    """How all hosts of a place are used, by its state document ``place/<place>``.

    With `force` its switches go out of use whatever that cuts off, at once where they are away; the hosts that were
    `silent` when that was said count as lost.
    """

    place: str = ""
    force: bool = False
    silent: tuple[str, ...] = ()

    @property
    def text(self) -> str:
        """What it means for a host there, for people."""
        word, colon, reason = HostUse(self.use, self.reason, by=self.by).text.partition(": ")
        return f"{word}, with {called(self.place)}{colon}{reason}"

    @classmethod
    def parse(cls, document: Mapping[str, Any]) -> PlaceUse:
        """Parse the state document."""
        return cls(**{**document, "silent": tuple(document["silent"])})

    def document(self) -> dict[str, Any]:
        """The state document."""
        return {**asdict(self), "silent": list(self.silent)}


def strictest(uses: Iterable[HostUse]) -> HostUse:
    """The use that leaves the least; of equal ones the first."""
    return max(uses, key=lambda one: ((OPEN, CORDONED, DRAINING).index(one.use), one.stops), default=HostUse())

# SPDX-License-Identifier: AGPL-3.0-or-later
"""What a probe makes of devices as they can be bought: the profile that fits, or what is missing for it."""

from __future__ import annotations

import copy
import re
from pathlib import Path
from typing import Any

import pytest

import schemas
from controller.entries.flows import TableSet
from controller.probe.findings import Conclusion, Finding, declaration
from controller.probe.plan import make_plan
from controller.probe.probe import Probe
from controller.profiles import PROFILES
from controller.switches.channel import ControllerRole
from controller.switches.connection import SwitchConnection
from tests.unit.controller import samples
from tests.unit.controller.tried_switch import (
    ALLIED_TELESIS,
    CATALYST,
    NEXUS,
    OPEN_VSWITCH,
    USELESS,
    Model,
    TriedSwitch,
    hurry,
    lowest,
)

PRESENT = {"datapathId": "0000000000000001", "profile": "nexus9000", "maxEntries": 3000}
JUDGED = "controller.probe.findings.PROFILES"
THREE = ("openvswitch", "alliedtelesis", "nexus9000")


@pytest.fixture(autouse=True)
def three_profiles(monkeypatch: pytest.MonkeyPatch) -> None:
    """What is told is shown by these, so that one more changes no test here."""
    monkeypatch.setattr(JUDGED, {name: PROFILES[name] for name in THREE})


@pytest.fixture(autouse=True)
def _quick(monkeypatch: pytest.MonkeyPatch) -> None:
    hurry(monkeypatch)


async def found(model: Model, up: tuple[int, ...] = (1, 2, 3), capacity: int = 0, **quirks: Any) -> list[Finding]:
    switch = TriedSwitch(TableSet.of([lowest()]), model=model)
    for name, value in quirks.items():
        setattr(switch, name, value)
    await switch.take_role(ControllerRole.MASTER, 1)

    async def progress(_: Any) -> None:
        return None

    plan = make_plan(samples.compiled(samples.shop()).intent, "sw1", up, None)
    findings = await Probe(SwitchConnection("sw1", switch), plan, capacity, progress).run()
    assert switch.tables == TableSet.of([lowest()])
    return findings


def fits(findings: list[Finding]) -> dict[str, str]:
    return {one.profile: one.fits for one in Conclusion.of(findings, "nexus9000").fits}


@pytest.mark.parametrize(
    ("model", "answers"),
    [
        (OPEN_VSWITCH, ("yes", "yes", "yes")),
        (CATALYST, ("no", "yes", "yes")),
        (ALLIED_TELESIS, ("no", "yes", "yes")),
        (NEXUS, ("no", "no", "yes")),
        (USELESS, ("no", "no", "no")),
    ],
)
async def test_the_strongest_profile_that_fits_comes_first(model: Model, answers: tuple[str, ...]) -> None:
    assert fits(await found(model)) == dict(zip(THREE, answers, strict=True))


@pytest.mark.parametrize(
    ("model", "profile"), [(OPEN_VSWITCH, "openvswitch"), (ALLIED_TELESIS, "alliedtelesis"), (NEXUS, "nexus9000")]
)
async def test_among_all_profiles_a_device_keeps_its_own(
    model: Model, profile: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    twin = copy.copy(PROFILES[profile])
    monkeypatch.setattr(twin, "name", "twin")
    monkeypatch.setattr(JUDGED, {"twin": twin, **PROFILES})
    findings = await found(model)
    assert [Conclusion.of(findings, name).chosen(managed=False) for name in (profile, "twin")] == [profile, "twin"]


async def test_what_is_missing_is_told_in_the_words_of_the_findings() -> None:
    findings = await found(CATALYST)
    strongest, *_ = Conclusion.of(findings, "nexus9000").fits
    assert "tables (33 needed, 9 found)" in strongest.missing
    assert {"learn", "resubmit", "match: registers", "match: tcp_flags", "atomic bundle"} <= set(strongest.missing)
    assert not {"goto", "push_vlan", "match: ARP", "fast-failover group"} & set(strongest.missing)
    names = {one.capability for one in findings}
    assert {name.partition(" (")[0] for name in strongest.missing} <= names

    _, second, third = Conclusion.of(await found(NEXUS), "nexus9000").fits
    kinds = ("IPv4 with ICMP type", "IPv6 with ICMP type", "IPv6 with TCP ports", "IPv6 with UDP ports")
    assert (second.missing, third.missing) == (tuple(f"match: {kind}" for kind in kinds), ())


async def test_the_conclusion_says_whether_the_profile_of_the_inventory_fits_too() -> None:
    findings = await found(ALLIED_TELESIS)
    said = {name: str(Conclusion.of(findings, name)) for name in THREE}
    assert said["alliedtelesis"] == "alliedtelesis fits best, as the inventory says"
    assert said["nexus9000"] == "alliedtelesis fits best; the inventory says nexus9000, which fits too"
    assert said["openvswitch"].endswith("the inventory says openvswitch, which does not fit")


async def test_what_is_missing_is_told_for_the_stronger_profiles_or_where_none_fits_for_the_easiest() -> None:
    assert Conclusion.of(await found(OPEN_VSWITCH), "nexus9000").missing == {}
    assert list(Conclusion.of(await found(CATALYST), "nexus9000").missing) == ["openvswitch"]
    assert list(Conclusion.of(await found(NEXUS), "nexus9000").missing) == ["openvswitch", "alliedtelesis"]
    nothing = Conclusion.of(await found(USELESS), "nexus9000")
    assert (nothing.best, str(nothing)[:15], list(nothing.missing)) == (None, "no profile fits", ["nexus9000"])
    assert {"match: IPv4 with TCP ports", "match: in_port"} <= set(nothing.missing["nexus9000"])
    unknown = Conclusion.of([], "openvswitch").missing["nexus9000"]
    assert "match: in_port (not found out)" in unknown


async def test_what_was_not_found_out_does_not_rule_a_profile_out_and_is_told() -> None:
    conclusion = Conclusion.of(await found(OPEN_VSWITCH, up=()), "openvswitch")
    assert conclusion.best is not None
    assert (conclusion.best.fits, conclusion.best.unknown) == ("unknown", ("barrier", "reflects", "match: in_port"))
    assert str(conclusion).endswith("(not found out: barrier, reflects, match: in_port)")
    nothing = Conclusion.of([], "openvswitch")
    assert (nothing.best, str(nothing)[:30]) == (None, "no profile is known to fit; th")


async def test_one_table_needs_the_ingress_port_of_hosts_and_borders_only() -> None:
    some = await found(OPEN_VSWITCH, deaf={2})
    assert fits(some) == {"openvswitch": "no", "alliedtelesis": "yes", "nexus9000": "yes"}
    assert set(fits(await found(OPEN_VSWITCH, deaf={1, 2, 3})).values()) == {"no"}


async def test_the_inventory_gets_what_was_found_and_keeps_the_rest() -> None:
    findings = await found(NEXUS, deaf={2}, room=701, capacity=5000)
    present = PRESENT | {"profile": "openvswitch", "maintenance": True, "ports": {"1": {"name": "Ethernet1/1"}}}
    assert declaration(present, PROFILES["nexus9000"], findings) == {
        "datapathId": "0000000000000001", "profile": "nexus9000", "maxEntries": 701, "reflects": "no",
        "ports": {"1": {"name": "Ethernet1/1"}, "2": {"matchesInPort": "no"}},
    }  # fmt: skip


async def test_a_port_that_was_mended_is_told_and_room_without_an_end_changes_nothing() -> None:
    findings = await found(OPEN_VSWITCH, capacity=600)
    ports = {"1": {"name": "eth1", "matchesInPort": "no"}, "2": {"name": "eth2"}}
    new = declaration(PRESENT | {"maxEntries": 9000, "ports": ports}, PROFILES["openvswitch"], findings)
    assert (new["maxEntries"], new["reflects"]) == (9000, "yes")
    assert new["ports"] == {"1": {"name": "eth1", "matchesInPort": "yes"}, "2": {"name": "eth2"}}
    doubted = declaration(
        PRESENT | {"ports": {"1": {"matchesInPort": "yes"}}}, PROFILES["nexus9000"], findings, {1, 2, 7}
    )
    assert doubted["ports"] == {"1": {"matchesInPort": "yes"}, "2": {"matchesInPort": "no"}}, (
        "frames we make prove nothing"
    )
    most = PROFILES["nexus9000"].capabilities.most_entries
    assert declaration(PRESENT | {"maxEntries": 9000}, PROFILES["nexus9000"], findings)["maxEntries"] == most


async def test_a_switch_that_netconf_configures_keeps_the_profile_that_names_the_device() -> None:
    findings = await found(OPEN_VSWITCH)
    conclusion = Conclusion.of(findings, "alliedtelesis")
    assert (conclusion.chosen(managed=False), conclusion.chosen(managed=True)) == ("openvswitch", "alliedtelesis")
    assert Conclusion.of(await found(NEXUS), "alliedtelesis").chosen(managed=True) is None
    agent = PRESENT | {"profile": "alliedtelesis", "openflow": {"nativeVlan": 4000}}
    assert "openflow" not in declaration(agent, PROFILES["openvswitch"], findings)
    assert "openflow" in declaration(agent, PROFILES["alliedtelesis"], findings)


async def test_what_is_to_be_pasted_is_a_switch_of_the_inventory() -> None:
    document = copy.deepcopy(dict(schemas.document("inventory")["examples"][0]))
    switches = document["fabric"]["switches"]
    name = next(iter(switches))
    findings = await found(ALLIED_TELESIS, capacity=300)
    switches[name] = declaration(switches[name] | {"isolated": False}, PROFILES["alliedtelesis"], findings)
    assert schemas.validate("inventory", document) == ()
    assert switches[name]["profile"] == "alliedtelesis"


async def test_what_the_page_of_devices_expects_of_a_probe_is_told_by_it() -> None:
    names = {one.capability for one in await found(OPEN_VSWITCH, capacity=1)}
    page = (Path(__file__).parents[3] / "docs/hardware.md").read_text(encoding="utf-8")
    paragraphs = re.findall(r"\*\*What `switch probe` has to tell\*\*:(.*?)\n\n", page, re.DOTALL)
    assert len(paragraphs) == 2
    for paragraph in paragraphs:
        assert set(re.findall("`([^`]+)`", paragraph)) <= names

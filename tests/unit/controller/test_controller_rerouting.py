# SPDX-License-Identifier: AGPL-3.0-or-later
"""When ways around ports that are not to be used are compiled anew, and brought to the switches."""

from __future__ import annotations

import asyncio
from collections.abc import Mapping
from pathlib import Path
from typing import Any

import pytest

from controller.compile.compiler import Compilation, compile_documents, fenced
from controller.intent.fabric import SwitchPort
from controller.profiles.base import FREE_PORTS
from controller.switches import rerouting
from controller.switches.portwatch import PortWatch
from controller.switches.rerouting import Rerouting
from controller.switches.switches import Switches
from controller.switches.tenure import Tenure
from tests.unit.controller import samples, single_tables
from tests.unit.controller.fake_switch import FakeSwitch
from tests.waiting import PATIENCE, until

DOWN = frozenset({SwitchPort("sw1", 1)})


class Fabric:
    """An intent, two switches, and how often they were brought to what they have to hold."""

    def __init__(self, documents: Mapping[str, Any]) -> None:
        self.compilation = samples.compiled(documents)
        self.brought: list[Mapping[str, object]] = []
        self.failures: list[dict[str, str] | Exception] = []
        self.watch = PortWatch(lambda: self.compilation.intent.inventory, lambda topic, data: None)
        self.rerouting = Rerouting(lambda: self.compilation, self.watch, self.bring)
        self.switches = {name: FakeSwitch(number) for number, name in enumerate(("sw1", "sw2"), start=1)}

    async def follow(self) -> Fabric:
        """Connect the switches."""
        inventory = self.compilation.intent.inventory
        assert inventory is not None
        for name, switch in self.switches.items():
            for number in inventory.ports(name):
                switch.port(number, True)
            await self.watch.follow(name, switch)
        return self

    async def bring(self) -> Mapping[str, str]:
        self.brought.append(self.rerouting.target().tables)
        failure = self.failures.pop() if self.failures else {}
        if isinstance(failure, Exception):
            raise failure
        return failure

    async def settle(self, count: int) -> None:
        async with asyncio.timeout(PATIENCE):
            while len(self.brought) < count:
                await asyncio.sleep(0.001)
        await asyncio.sleep(0.01)
        assert len(self.brought) == count


@pytest.fixture(autouse=True)
def at_once(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(rerouting, "SETTLE_SECONDS", 0.001)
    monkeypatch.setattr(rerouting, "RETRY_SECONDS", 0.001)


async def test_ports_that_change_together_are_one_update() -> None:
    documents = single_tables.shop()
    fabric = await Fabric(documents).follow()
    assert fabric.rerouting.target() is fabric.compilation
    for number in (2, 201, 1):
        fabric.switches["sw1"].port(number, False)
    for number in (2, 201):
        fabric.switches["sw1"].port(number, True)
    await fabric.settle(1)
    assert fabric.brought == [compile_documents(samples.stamped(documents), DOWN).tables]
    assert fabric.rerouting.target() is fabric.rerouting.target(), "compiled once"
    fabric.switches["sw1"].port(1, True)
    await fabric.settle(2)
    assert fabric.brought[1] == fabric.compilation.tables


@pytest.mark.parametrize("failure", [{"sw1": "gone"}, OSError(28, "gone")])
async def test_what_failed_is_tried_again_and_told_once(
    failure: dict[str, str] | Exception, caplog: pytest.LogCaptureFixture
) -> None:
    fabric = await Fabric(single_tables.shop()).follow()
    fabric.failures = [failure] * 3
    fabric.switches["sw1"].port(1, False)
    await fabric.settle(4)
    warnings = [record.message for record in caplog.records if record.levelname == "WARNING"]
    assert sum("gone" in message for message in warnings) == 1


async def test_a_port_that_is_added_to_a_switch_is_fenced_with_or_without_a_carrier() -> None:
    fabric = await Fabric(single_tables.shop()).follow()
    fabric.switches["sw1"].port(7, False)
    await fabric.settle(1)
    more = fabric.rerouting.target().tables["sw1"].entries.keys() - fabric.compilation.tables["sw1"].entries.keys()
    assert len(more) == 1
    fabric.switches["sw1"].port(7, True)
    await fabric.settle(1)
    fabric.switches["sw1"].port(7, False, gone=True)
    await fabric.settle(2)
    assert fabric.rerouting.target() is fabric.compilation


async def test_a_switch_that_lets_in_by_port_lacks_no_fence() -> None:
    fabric = await Fabric(samples.shop()).follow()
    fabric.switches["sw1"].port(7, True)
    assert fabric.rerouting.unfenced("sw1") == []


async def test_a_port_too_many_takes_no_fence_away() -> None:
    documents = single_tables.shop()
    inventory = documents["inventory"]
    inventory["hosts"]["h9"] = {"attachments": [{"nic": "eth0", "switch": "sw1", "port": 9, "tagged": True}]}
    inventory["fabric"]["switches"]["sw1"]["maxEntries"] = len(samples.compiled(documents).tables["sw1"].entries) + 2

    def with_fence(one: Fabric) -> set[int]:
        return {entry.match.terms[0][1] for entry in one.rerouting.target().tables["sw1"] if entry.cookie == FREE_PORTS}

    fabric = await Fabric(documents).follow()
    switch = fabric.switches["sw1"]
    for number in (20, 21, *range(10, 20)):
        switch.port(number, True)
    assert with_fence(fabric) == {20, 21}
    assert fabric.rerouting.unfenced("sw1") == list(range(10, 20))

    switch.tables = fabric.rerouting.target().tables["sw1"]
    restarted = Fabric(documents)
    restarted.switches["sw1"] = switch
    await restarted.follow()
    await restarted.rerouting.adopt("sw1", switch)
    assert with_fence(restarted) == {20, 21}

    del inventory["hosts"]["h9"]
    restarted.compilation = samples.compiled(documents)
    assert with_fence(restarted) == {9, 20, 21}


async def test_a_commit_that_was_prepared_before_a_port_came_takes_only_the_room_of_that_one() -> None:
    documents = single_tables.shop()
    fewer = {key: value for key, value in documents.items() if key != "binding/shop-app-2"}
    room = len(samples.compiled(documents).tables["sw1"].entries) + 1
    documents["inventory"]["fabric"]["switches"]["sw1"]["maxEntries"] = room
    fabric = await Fabric(fewer).follow()
    for number in (21, 20):
        fabric.switches["sw1"].port(number, True)
    assert fabric.rerouting.guarded()["sw1"].keys() >= {20, 21}
    fabric.compilation = samples.compiled(documents)
    assert fabric.compilation.fences("sw1", fabric.rerouting.guarded()).keys() == {21}


@pytest.mark.parametrize("lacking", ["", "binding/"])
async def test_who_takes_over_keeps_the_fences_of_a_full_switch(lacking: str, tmp_path: Path) -> None:
    """The follower was behind when the switch connected: it had no intent, or one beside which all fences fit."""
    documents = single_tables.shop()
    room = len(samples.compiled(documents).tables["sw1"].entries) + 2
    documents["inventory"]["fabric"]["switches"]["sw1"]["maxEntries"] = room
    whole = samples.compiled(documents)
    held = fenced(whole, whole.all_fences({"sw1": {20: 0, 21: 0}})).tables["sw1"]
    switch, tenure = FakeSwitch(1, held), Tenure(tmp_path / "tenure.json")
    for number in (1, 2, 101, 201, 20, 21, 22):
        switch.port(number, True)
    intent = samples.compiled({key: one for key, one in documents.items() if not key.startswith(lacking)})
    switches = Switches(lambda: intent, lambda topic, data: None, tenure, verify_seconds=60)
    serving = asyncio.create_task(switches.connected("sw1", switch))
    await until(lambda: switch.roles, "it follows")
    intent = whole
    await tenure.lead(1)
    await switches.bring_all()
    switch.close("the test is over")
    await serving
    assert switch.tables == held


async def test_switches_with_groups_change_over_by_themselves() -> None:
    fabric = await Fabric(samples.shop()).follow()
    fabric.switches["sw1"].port(1, False)
    await fabric.settle(0)
    assert fabric.rerouting.target() is fabric.compilation


async def test_in_a_mixed_fabric_only_those_without_groups_change() -> None:
    documents = single_tables.shop()
    documents["inventory"]["fabric"]["switches"]["sw2"]["profile"] = "openvswitch"
    fabric = await Fabric(documents).follow()
    fabric.switches["sw1"].port(1, False)
    target = fabric.rerouting.target()
    assert target.tables["sw2"] is fabric.compilation.tables["sw2"]
    assert target.tables["sw1"] != fabric.compilation.tables["sw1"]
    assert target.tables == compile_documents(samples.stamped(documents), DOWN).tables


def first_choices(compilation: Compilation, switch: str) -> set[int]:
    return {group.buckets[0].watch_port for group in compilation.tables[switch].groups.values()}


async def test_a_cable_on_trial_is_the_last_choice_until_it_is_trusted() -> None:
    fabric = await Fabric(samples.shop()).follow()
    [switch, other] = fabric.switches.values()
    usual = first_choices(fabric.compilation, "sw1")
    assert 1 in usual
    await switch.close_ports([1], closed=True)
    await fabric.settle(1)
    await switch.close_ports([1], closed=False)
    await fabric.settle(1)
    assert first_choices(fabric.rerouting.target(), "sw1") == usual - {1}
    assert fabric.rerouting.target().tables["sw2"] is fabric.compilation.tables["sw2"]
    other.port(1, False)
    assert fabric.rerouting.target() is fabric.compilation, "the only way is used"
    other.port(1, True)
    await switch.trust_ports([1])
    fabric.watch.opened(SwitchPort("sw1", 1), tried=False)
    assert fabric.rerouting.target() is fabric.compilation


async def test_switches_without_groups_go_around_a_cable_on_trial() -> None:
    documents = single_tables.shop()
    fabric = await Fabric(documents).follow()
    await fabric.switches["sw1"].close_ports([1], closed=True)
    await fabric.switches["sw1"].close_ports([1], closed=False)
    assert fabric.watch.down() == frozenset()
    assert fabric.rerouting.target().tables == compile_documents(samples.stamped(documents), DOWN).tables


async def test_what_a_commit_changed_is_no_reason_to_keep_a_way() -> None:
    """A host has a port on trial and one that is down; a commit moves that one, and it goes down again."""
    documents = samples.shop()
    fabric = await Fabric(documents).follow()
    [switch, other] = fabric.switches.values()
    other.port(1, False)
    await switch.close_ports([1], closed=True)
    await switch.close_ports([1], closed=False)
    await fabric.settle(0)
    assert fabric.rerouting.target() is fabric.compilation, "the only way is used"
    other.port(5, True)
    documents["inventory"]["hosts"]["h1"]["attachments"][1]["port"] = 5
    fabric.compilation = samples.compiled(documents)
    assert fabric.rerouting.target() is not fabric.compilation
    other.port(5, False)
    assert fabric.rerouting.target() is fabric.compilation
    await fabric.settle(1)


async def test_changes_of_ports_that_a_switch_did_not_tell_are_found_at_the_next_look(tmp_path: Path) -> None:
    """Else ways lead to a dead port, and a free one has no fence, until it connects again (ofsoftswitch13 228)."""
    compilation, switch = samples.compiled(single_tables.shop()), FakeSwitch(1)
    switches = Switches(lambda: compilation, lambda topic, data: None, Tenure(tmp_path / "t"), verify_seconds=0.01)
    for number in (1, 2, 3, 101, 201):
        switch.port(number, number != 3)
    serving = asyncio.create_task(switches.connected("sw1", switch))
    await until(lambda: switches.readings["all"], "the first look")
    switch.on_port(lambda change: None)
    for number in (1, 2, 3, 7):
        switch.port(number, number != 1, gone=number == 2)
    await until(lambda: 7 in switches.ports.open["sw1"], "the next look")
    assert {port.number for port in switches.ports.down()} == {1, 2}
    switch.close("done")
    await serving

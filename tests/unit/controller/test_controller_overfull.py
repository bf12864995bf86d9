# SPDX-License-Identifier: AGPL-3.0-or-later
"""A switch with one table that needs more than `maxEntries`, as after an upgrade."""

from __future__ import annotations

from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from itertools import product
from typing import Any

import pytest

from controller.compile.compiler import capacity_refusals
from controller.compile.room import trimmed
from controller.entries.flows import TableSet
from controller.switches.channel import ChannelError, TableFullError
from rdmp.participant import Refused
from tests.unit.controller import samples, single_tables
from tests.unit.controller.participant_rig import ADMITTED, NEW, Rig
from tests.unit.controller.test_controller_spare import KEY, tight, wide
from tests.waiting import until


def crowded(excess: int) -> dict[str, Any]:
    documents = wide(single_tables.shop(), ["h1", "h2", "h3", "h3"], ["h3", "h1", "h3", "h2", "h3"], 2)
    documents["binding/wide-a-2"]["phase"] = "standby"
    for name, tables in samples.compiled(documents).tables.items():
        documents["inventory"]["fabric"]["switches"][name]["maxEntries"] = len(tables.entries) - excess
    return documents


def journal(documents: dict[str, Any]) -> dict[str, Any]:
    return {key: {"seq": 0, "document": one} for key, one in documents.items()}


@asynccontextmanager
async def upgraded(excess: int) -> AsyncIterator[Rig]:
    rig = Rig()
    try:
        await rig.restore(journal(crowded(excess)))
        await rig.connect("sw1", 1)
        await rig.connect("sw2", 2)
        yield rig
    finally:
        await rig.close()


@pytest.mark.parametrize("excess", [0, 1, 20])
async def test_all_nodes_can_leave_one_by_one(excess: int) -> None:
    async with upgraded(excess) as rig:
        for key in sorted(key for key in rig.state if key.startswith("binding/")):
            await rig.carry_out({key: None}, "withdraw")


@pytest.mark.parametrize(
    ("failure", "full"), [(ChannelError("TABLE_FULL: no answer within 5 s"), False), (TableFullError("no room"), True)]
)
async def test_entries_are_left_out_only_for_a_device_that_is_full(failure: ChannelError, full: bool) -> None:
    async with upgraded(20) as rig:
        switch, switches = rig.switches["sw2"], rig.participant.switches
        for one, port in product(rig.switches.values(), (1, 2, 3, 101)):
            one.port(port, True)
        await until(lambda: len(switch.tables.entries) > switches.report()["sw2"]["capacity"], "it holds more")
        connection = switches.connection("sw2")
        assert connection and not await switches.bring_all()
        switch.tables, switch.refuse, connection.known = TableSet(), failure, None
        await switches.bring_all()
        assert not await switches.bring_all()
        assert len(switch.tables.entries) == switches.report()["sw2"]["capacity" if full else "needed"]


async def test_nothing_comes() -> None:
    async with upgraded(5) as rig:
        for admit in (ADMITTED, NEW, None):
            with pytest.raises(Refused, match="maxEntries"):
                await rig.participant.prepare(rig.transaction({"dark": {KEY: NEW}}, admit={KEY: admit}))


async def test_the_limit_can_be_raised_by_too_little_but_not_lowered() -> None:
    async with upgraded(5) as rig:
        await rig.carry_out({"inventory": crowded(4)["inventory"]})
        with pytest.raises(Refused, match="maxEntries"):
            await rig.carry_out({"inventory": crowded(5)["inventory"]})


def test_no_port_becomes_free_without_its_fence() -> None:
    documents = crowded(20)
    now = samples.compiled(documents)
    documents = crowded(20)
    del documents["inventory"]["hosts"]["h2"]
    after = samples.compiled({key: one for key, one in documents.items() if one.get("host") != "h2"})
    assert not capacity_refusals(now, [after]) and capacity_refusals(now, [after], ports={"sw2": {2: 0}})


def test_a_removal_may_cost_entries_but_no_fence() -> None:
    documents = {key: one for key, one in single_tables.shop().items() if key.startswith(("inventory", "network/"))}
    documents["inventory"]["hosts"]["h1"]["attachments"] = [
        {"nic": f"eth{number}", "switch": "sw1", "port": 11 + number, "tagged": True} for number in range(2)
    ]
    documents[KEY] = ADMITTED | {"host": "h2"}
    more = documents | {"binding/shop-app-2": samples.binding("shop-app-2", "shop/app", "172.16.20.2", "h1")}
    held = len(samples.compiled(more).tables["sw1"].entries)
    assert len(samples.compiled(documents).tables["sw1"].entries) > held
    for room, refused in ((held - 1, 0), (held + 1, 1)):
        now, after = tight(more, "sw1", room), tight(documents, "sw1", room)
        assert len(capacity_refusals(now, [after], ports={"sw1": {30: 0}})) == refused


def test_standby_nodes_give_way_first_and_drops_never() -> None:
    now = samples.compiled(crowded(2))
    standby = ("ipv4_dst", int(now.intent.bindings["wide-a-2"].address), 0xFFFFFFFF)
    assert [standby in one.match.terms for one in trimmed(now, ["sw1"])[1]["sw1"]] == [True, True]
    assert all(one.actions for one in trimmed(tight(crowded(0), "sw1", 1), ["sw1"])[1]["sw1"])


def test_a_node_can_leave_an_open_vswitch_too() -> None:
    fewer = {key: one for key, one in samples.shop().items() if key != "binding/shop-app-2"}
    assert not capacity_refusals(tight(samples.shop(), "sw1", 50), [tight(fewer, "sw1", 50)])

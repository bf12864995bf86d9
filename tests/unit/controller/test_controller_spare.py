# SPDX-License-Identifier: AGPL-3.0-or-later
"""The entries that a switch with one table keeps for repairs."""

from __future__ import annotations

from contextlib import suppress
from dataclasses import replace
from typing import Any

import pytest

from controller.compile.compiler import SPARE_ENTRIES, capacity_refusals, fenced, rerouted, spare_refusals
from controller.intent.fabric import SwitchPort
from rdmp.participant import Refused
from tests.unit.controller import samples, single_tables
from tests.unit.controller.participant_rig import ADMITTED, NEW, Rig

pytest_plugins = ["tests.unit.controller.participant_rig"]

KEY = "binding/shop-app-3"


def full(documents: dict[str, Any], more: int = 0) -> dict[str, Any]:
    for name, tables in samples.compiled(documents).tables.items():
        documents["inventory"]["fabric"]["switches"][name]["maxEntries"] = len(tables.entries) + SPARE_ENTRIES + more
    return documents


async def test_a_full_switch_takes_no_node_but_one_that_is_decided(rig: Rig) -> None:
    await rig.carry_out(full(single_tables.shop()))
    assert (await rig.ask("capacity"))["switches"]["sw2"]["free"] == 0
    assert "kept for repairs" in str((await rig.ask("compile", changes={KEY: ADMITTED}))["refusals"])
    with pytest.raises(Refused, match=r"sw2: \d+ entries are needed, and 32 of the \d+ \(maxEntries\) are kept"):
        await rig.participant.prepare(rig.transaction({"dark": {KEY: NEW}}, admit={KEY: ADMITTED}))

    tx = rig.transaction(None, admit={KEY: ADMITTED})
    tx = replace(tx, operation={**tx.operation, "catchUp": True})
    await rig.participant.prepare(tx)
    await rig.commit(tx, "admit")
    await rig.carry_out({"binding/shop-app-2": None}, "retire")


def test_every_node_can_leave_a_full_ring_and_every_port_can_fail() -> None:
    documents = single_tables.ring()
    for number in range(4, 9):
        node, host = f"shop-app-{number}", f"h{number % 3 + 1}"
        documents[f"binding/{node}"] = samples.binding(node, "shop/app", f"172.16.20.{number}", host)
    now = samples.compiled(full(documents, 20))
    ports = {name: dict.fromkeys(range(10, 30), 0) for name in now.tables}
    assert spare_refusals(samples.compiled({}), now, ports) == []
    assert len(spare_refusals(samples.compiled({}), now, {"sw1": dict.fromkeys(range(10, 31), 0)})) == 1

    for node in now.intent.bindings:
        after = samples.compiled({key: one for key, one in documents.items() if key != f"binding/{node}"})
        assert capacity_refusals(now, [after], ports=ports) + spare_refusals(now, after, ports) == []
    assert now.intent.inventory is not None
    for name in now.tables:
        for port in now.intent.inventory.ports(name):
            around = fenced(rerouted(now, frozenset({SwitchPort(name, port)}), frozenset()), now.all_fences(ports))
            assert capacity_refusals(now, [around]) == []


def test_a_node_may_leave_where_that_costs_an_entry() -> None:
    """Its host gets a fence for the network."""
    documents = {key: one for key, one in single_tables.shop().items() if key.startswith(("inventory", "network/"))}
    for number, host in ((2, "h1"), (3, "h2")):
        node = f"shop-app-{number}"
        documents[f"binding/{node}"] = samples.binding(node, "shop/app", f"172.16.20.{number}", host)
    fabric = documents["inventory"]["fabric"]
    documents["inventory"]["hosts"]["h1"]["attachments"] = [
        {"nic": f"eth{number}", "switch": "sw1", "port": 11 + number, "tagged": True} for number in range(2)
    ]
    now = samples.compiled(full(documents))
    del documents["binding/shop-app-2"]
    after = samples.compiled(documents)
    assert len(after.tables["sw1"].entries) > fabric["switches"]["sw1"]["maxEntries"] - SPARE_ENTRIES
    assert spare_refusals(now, after) == []


async def test_a_node_that_stands_by_may_take_half_of_them(rig: Rig) -> None:
    """So every successor comes: of a node that is lost or ill, of a drained host, in an update and its undo."""
    await rig.carry_out(full(single_tables.shop()))
    with pytest.raises(Refused, match=r"entries are needed, and 16 of the \d+ \(maxEntries\) are kept"):
        for number in range(4, 30):
            node = f"shop-app-{number}"
            standby = {f"binding/{node}": samples.binding(node, "shop/app", f"172.16.20.{number}", "h3", "standby")}
            await rig.carry_out(standby)
            await rig.carry_out({key: {**one, "phase": "admitted"} for key, one in standby.items()})
    assert number > 5


async def test_starts_side_by_side_do_not_take_them(rig: Rig) -> None:
    await rig.carry_out(full(single_tables.shop(), 14))
    prepared = []
    for number in range(4, 12):
        key = f"binding/shop-app-{number}"
        dark = samples.binding(f"shop-app-{number}", "shop/app", f"172.16.20.{number}", "h3", "dark")
        tx = rig.transaction({"dark": {key: dark}}, admit={key: {**dark, "phase": "admitted"}})
        with suppress(Refused):
            await rig.participant.prepare(tx)
            prepared.append(tx)
    for tx in prepared:
        await rig.commit(tx, "admit")
    switch = (await rig.ask("capacity"))["switches"]["sw2"]
    assert prepared and switch["entries"] <= switch["capacity"] - SPARE_ENTRIES

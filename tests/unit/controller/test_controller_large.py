# SPDX-License-Identifier: AGPL-3.0-or-later
"""What keeps the work for a change as large as the change, and that it comes to the same as the long way."""

from __future__ import annotations

import asyncio
from typing import Any

import pytest

from controller.compile import ledger
from controller.compile.compiler import Compilation, compile_documents
from controller.compile.ledger import Ledger
from controller.entries.changes import difference
from controller.entries.flows import TableSet
from controller.entries.parts import Part, Parts, aligned, owned_by
from controller.entries.rounds import rounds
from controller.intent.fabric import IntentRefused
from controller.switches import connection
from tests.unit.controller import samples
from tests.unit.controller.test_controller_ledger import committed, joining
from tests.unit.controller.test_controller_read_back import fabric

OPEN = range(5, 15)


def nodes(phase: str = "admitted") -> dict[str, Any]:
    return {f"binding/n{n}": samples.binding(f"n{n}", "shop/app", f"172.16.20.{n}", "h3", phase) for n in OPEN}


def whole(compilation: Compilation) -> dict[str, TableSet]:
    return {name: TableSet(dict(one.entries), one.groups, one.meters) for name, one in compilation.tables.items()}


def test_a_node_changes_the_parts_of_its_network_and_its_host_and_no_others() -> None:
    before, after = (samples.compiled(one).tables["sw1"].entries for one in (samples.shop(), samples.shop() | nodes()))
    assert isinstance(before, Parts) and isinstance(after, Parts)
    assert len(set(after.common) - set(before.common)) == len(set(after.own) - set(before.own)) == 1


@pytest.mark.parametrize("changes", [nodes(), nodes("standby"), samples.shop(app_1="draining")])
def test_parts_give_the_rounds_that_whole_tables_give(changes: dict[str, Any]) -> None:
    one, other = samples.compiled(samples.shop()), samples.compiled(samples.shop() | changes)
    for old, new in ((one, other), (other, one)):
        quick, slow = rounds(old.tables, new.tables, new.is_egress), rounds(whole(old), whole(new), new.is_egress)
        assert [{name: set(made) for name, made in each.items()} for each in quick] == [
            {name: set(made) for name, made in each.items()} for each in slow
        ]
        assert quick and old.tables != new.tables and whole(new) == new.tables


@pytest.mark.parametrize("changes", [{}, nodes(), samples.shop(app_1="draining")])
def test_what_was_read_stays_the_same_in_the_parts_of_an_intent(changes: dict[str, Any]) -> None:
    read, wanted = (samples.compiled(one).tables["sw1"].entries for one in (samples.shop() | changes, samples.shop()))
    assert isinstance(wanted, Parts)
    found = aligned(dict(read), wanted)
    assert dict(found) == dict(read) and len(found) == len(read) and (found == wanted) is (not changes)
    assert len(set(wanted.common) - set(found.common)) <= 1


def test_an_entry_that_goes_to_another_part_is_no_change() -> None:
    first, second, *_ = samples.compiled(samples.shop()).tables["sw1"]
    old, new = Parts([Part([first])], [Part([second])]), Parts([], [Part([first, second])])
    assert old == new and difference(TableSet(old), TableSet(new)) == ()


def test_the_entries_of_an_owner_are_found_in_all_parts() -> None:
    entries = samples.compiled(samples.shop()).tables["sw1"].entries
    for owners in (frozenset({entry.owner}) for entry in entries.values()):
        assert owned_by(entries, owners) == owned_by(dict(entries), owners) != {}


def test_a_mac_is_refused_that_a_node_of_another_network_has() -> None:
    documents = samples.shop()
    documents["binding/shop-app-1"]["mac"] = documents["binding/shop-lb-1"]["mac"]
    with pytest.raises(IntentRefused, match="is already the MAC of"):
        samples.compiled(documents)


def many_open(room: int | None = None) -> Ledger:
    documents = samples.shop()
    if room is not None:
        documents["inventory"]["fabric"]["switches"]["sw1"]["maxEntries"] = room
    now = committed(documents)
    for number in OPEN[:-1]:
        now, _ = now.prepared(joining(number, "dark"))
    return now


def test_many_open_transactions_are_compiled_as_one(monkeypatch: pytest.MonkeyPatch) -> None:
    now, counted = many_open(), []

    def counting(documents: Any) -> Compilation:
        counted.append(documents)
        return compile_documents(documents)

    monkeypatch.setattr(ledger, "compile_documents", counting)
    _, outcome = now.prepared(joining(OPEN[-1], "dark"))
    assert len(counted) == 3  # all of them dark, this one admitted, the others admitted
    assert [outcome.intent.bindings[f"shop-app-{n}"].phase for n in OPEN[-2:]] == ["dark", "admitted"]


def test_room_is_kept_for_each_of_many_open_transactions() -> None:
    both = (samples.compiled(samples.shop() | nodes(phase)).tables["sw1"] for phase in ("dark", "admitted"))
    needed = len({key for tables in both for key in tables.entries})
    many_open(needed).prepared(joining(OPEN[-1], "dark"))
    with pytest.raises(IntentRefused, match=f"{needed} entries are needed"):
        many_open(needed - 1).prepared(joining(OPEN[-1], "dark"))


async def test_others_get_their_turn_between_prepares_that_come_at_once() -> None:
    async with fabric() as rig:
        txs = [rig.transaction({"changes": {key: one}}, admit={key: one}) for key, one in nodes().items()]
        preparing, seen = [asyncio.create_task(rig.participant.prepare(tx)) for tx in txs], set()
        while not all(task.done() for task in preparing):
            await asyncio.sleep(0)
            seen.add(sum(task.done() for task in preparing))
        assert seen >= set(range(1, len(txs)))


@pytest.mark.parametrize(("entries_a_request", "all_of_it"), [(connection.ENTRIES_A_REQUEST, True), (1, False)])
async def test_a_large_switch_is_not_read_whole_for_a_few_nodes(
    entries_a_request: int, all_of_it: bool, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(connection, "ENTRIES_A_REQUEST", entries_a_request)
    async with fabric() as rig:
        rig.switches["sw1"].reads.clear()
        await rig.carry_out(nodes())
        assert ((0, 0) in rig.switches["sw1"].reads) is all_of_it

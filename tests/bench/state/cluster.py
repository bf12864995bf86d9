# SPDX-License-Identifier: AGPL-3.0-or-later
"""The store of a large cluster: shops that the real planner has grown node by node, and logs that are full."""

from __future__ import annotations

import json
from collections.abc import Iterator, Sequence
from dataclasses import dataclass, replace
from itertools import cycle, islice
from pathlib import Path
from typing import Any

from odyssey.orchestrator.calls import CallBook
from odyssey.planning.goals import plan
from odyssey.planning.steps import TransactionStep
from odyssey.services import handle
from odyssey.state.audit import account
from odyssey.state.chain import AuditRow
from odyssey.state.decisions import STATE, StoreDecisionLog, utc_now
from odyssey.state.store import Contents, Set
from odyssey.state.view import StateView
from rdmp.events import NewEvent
from rdmp.records import TxProgress, TxRecord
from tests.bench.state.commits import leading
from tests.unit.planning import wishes, worlds

SHOP_NODES = 20
NODES_A_HOST = 10
EVENTS_A_RECORD = 10
"""About so many events come for each audit record."""
_FIRST_NODES = 4  # of the example: a balancer, a database and two of the application
_SUBJECT = "operator/bench"


@dataclass(frozen=True, slots=True)
class Cluster:
    """All that `Store.replace` takes."""

    contents: Contents
    audit: Sequence[AuditRow]


async def grow(folder: Path, nodes: int, events: int) -> Cluster:
    """Carry out calls as if every participant agreed, then repeat their events until there are `events`."""
    hosts = nodes // NODES_A_HOST
    inventory = worlds.inventory(hosts, cpus=32, memory=65536, maxEntries=100_000)
    state = worlds.snapshot({"inventory": inventory}, hosts=hosts)
    async with leading(folder, None) as store:
        await store.commit(Set(f"{STATE}inventory", inventory))
        decisions, calls = StoreDecisionLog(store, StateView()), CallBook(store)
        await decisions.load()
        for number, request in enumerate(_calls(nodes // SHOP_NODES)):
            call = await calls.open({**request, "id": f"bench-{number}"}, _SUBJECT)
            for step in plan(state, handle(request).goal(state)).steps:
                if isinstance(step, TransactionStep):
                    call = replace(call, transactions=(*call.transactions, f"{call.id}.{len(call.transactions) + 1}"))
                    await _carry_out(decisions, call.transactions[-1], step)
                    state = state.folded(step.changes)
            await calls.end(call, "done", {"id": call.id, "state": "done", "index": state.index})
        real = await store.read(0, events)
        more = islice(cycle(real), events - len(real))
        await store.commit(None, [NewEvent(event.topic, event.data, utc_now()) for event in more])
        records = range(events // EVENTS_A_RECORD - (await store.audit_head()).n)
        await store.commit(None, [account(_SUBJECT, "addNode", on="shop0/app", call=f"old-{n}") for n in records])
        return Cluster(await store.contents(), await store.audit(0, events))


def _calls(shops: int) -> Iterator[dict[str, Any]]:
    for number in range(shops):
        shop = json.loads(json.dumps(worlds.shop()).replace("172.16.", f"10.{number}."))
        shop["platform"] = name = f"shop{number}"
        for vlan, network in enumerate(shop["networks"].values(), 100 + number * len(shop["networks"])):
            network["vlan"] = vlan
        shop["networks"]["app"]["scale"] |= {"max": SHOP_NODES, "standby": 0}
        yield wishes.call("addPlatform", {"document": shop})
        for _ in range(SHOP_NODES - _FIRST_NODES):
            yield wishes.call("addNode", {"platform": name, "Network": {"name": "app", "Node": {"count": 1}}})


async def _carry_out(decisions: StoreDecisionLog, tx: str, step: TransactionStep) -> None:
    record = await decisions.create(
        TxRecord(tx, 0, 1, 0, "preparing", step.participants, step.stages, step.changes, step.events, step.objects)
    )
    record = await decisions.decide(tx, record.revision, "committed", None)
    done: dict[str, list[str]] = {}
    for name, operation in step.participants.items():
        decisions.note(TxProgress(tx, "vote", "preparing", name))
        for stage in operation["stages"]:
            decisions.note(TxProgress(tx, "done", "committed", name, stage))
            done.setdefault(stage, []).append(name)
    await decisions.advance(tx, record.revision, done, {}, True)

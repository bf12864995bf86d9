# SPDX-License-Identifier: AGPL-3.0-or-later
"""What a leader must not conclude from hosts that come late, from another's clock, or from a wait for the store."""

from __future__ import annotations

import asyncio
import copy
import time
from collections.abc import AsyncIterator
from dataclasses import replace
from pathlib import Path
from unittest.mock import Mock

import pytest

from odyssey.deciding.decide import decide
from odyssey.orchestrator import steps
from odyssey.orchestrator.decider import Decider
from odyssey.orchestrator.halt import Halt
from odyssey.state import decisions
from rdmp.moment import rfc3339
from tests.integration.orchestra import HOSTS, INVENTORY, PLATFORM, Json, Orchestra
from tests.waiting import until

HOUR = 3600


@pytest.fixture
async def orchestra(tmp_path: Path) -> AsyncIterator[Orchestra]:
    found = Orchestra(tmp_path)
    await found.start()
    await found.join()
    await found.serve("setInventory", "inventory", {"document": INVENTORY})
    await found.serve("addPlatform", "shop", {"document": PLATFORM})
    yield found
    await found.leave()
    await found.stop()


async def looks() -> None:
    """Wait until the decider has looked a few times."""
    once, done = Decider.once, []

    async def counted(decider: Decider) -> None:
        await once(decider)
        done.append(decider)

    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(Decider, "once", counted)
        await until(lambda: len(done) >= 2, "looks of the decider")


async def nodes(orchestra: Orchestra, phase: str) -> list[Json]:
    return [node for node in (await orchestra.ask("node.list"))["nodes"] if node["phase"] == phase]


async def begin(orchestra: Orchestra, service: str, system: Json) -> None:
    """Make a call, and leave it once it waits for a drain or a rollout."""
    told: list[Json] = []
    request = {"SYSServiceID": service, "id": "begun", "data": [{"System": system}]}
    async with orchestra.operator() as client:
        call = asyncio.create_task(client.call("service.call", request, on_progress=told.append))
        await until(lambda: any(one["kind"] in ("drain", "watch") for one in told) or (call.done() and call.result()))
        call.cancel()


async def test_nothing_is_decided_while_a_host_may_only_not_have_dialled_in_yet(
    orchestra: Orchestra, monkeypatch: pytest.MonkeyPatch
) -> None:
    await orchestra.stop()
    await orchestra.leave("h3")
    monkeypatch.setattr("odyssey.orchestrator.decider.decide", deciding := Mock(wraps=decide))
    orchestra.limits = replace(orchestra.limits, start_grace=HOUR)
    await orchestra.start()
    await looks()
    assert not deciding.called
    await orchestra.join("h3")
    await until(lambda: deciding.called)


async def test_a_drain_that_began_by_a_clock_an_hour_back_keeps_its_time(
    orchestra: Orchestra, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("odyssey.deciding.decide.STEADY_SECONDS", 0)
    monkeypatch.setattr(decisions, "rfc3339", lambda seconds: rfc3339(seconds - HOUR))
    for host in HOSTS:
        orchestra.members[host].connections = 1
    await begin(orchestra, "scaleNetwork", {"platform": "shop", "Network": {"name": "app", "count": 1}})
    await orchestra.stop()
    await orchestra.start()
    await orchestra.ask("alarm.list")  # answers when all are back
    await looks()
    assert await nodes(orchestra, "draining")


async def test_a_halt_does_not_count_against_the_deadline_of_a_rollout(
    orchestra: Orchestra, monkeypatch: pytest.MonkeyPatch
) -> None:
    document, clock = copy.deepcopy(PLATFORM), time.time
    document["networks"]["app"]["image"] += "b"
    with monkeypatch.context() as halted:
        halted.setattr(Halt, "why", lambda _: "the store is away")
        await begin(orchestra, "addPlatform", {"document": document})
        await looks()
        monkeypatch.setattr(time, "time", lambda: clock() + HOUR)
        await looks()
    await looks()
    assert (await orchestra.ask("state.get"))["documents"]["rollout/shop/app"]["state"] in ("running", "canary", "done")


async def test_what_nobody_asked_for_is_given_up_if_the_store_took_long_to_begin_it(
    orchestra: Orchestra, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(steps, "STALE_SECONDS", 0)
    answer = await orchestra.serve("scaleNetwork", "up", {"platform": "shop", "Network": {"name": "app", "count": 3}})

    async def aborted() -> list[Json]:
        return list((await orchestra.ask("tx.list", state="aborted"))["transactions"])

    assert answer["state"] == "done" and "the store was away" in (await until(aborted))[0]["reason"]

# SPDX-License-Identifier: AGPL-3.0-or-later
"""A command that shrinks a network does not hold up the fence of a lost host."""

from __future__ import annotations

import asyncio
from typing import Any

import pytest

from odyssey.orchestrator.engine import Engine
from odyssey.orchestrator.precedence import Precedence
from tests.integration import test_precedence
from tests.integration.orchestra import Orchestra
from tests.integration.test_placement import apply, hosts, scale
from tests.integration.test_precedence import power_cut
from tests.waiting import PATIENCE, until

orchestra = test_precedence.orchestra


async def test_no_healthy_node_goes_by_a_plan_from_before_the_loss(
    orchestra: Orchestra, monkeypatch: pytest.MonkeyPatch
) -> None:
    nodes = await apply(orchestra, 3)
    commit, make_way, claimed = Precedence.commit, Engine.make_way, asyncio.Event()

    def noting(engine: Engine, needed: frozenset[str]) -> None:
        make_way(engine, needed)
        if needed:
            claimed.set()

    async def late(*arguments: Any, last: bool) -> Any:
        if not claimed.is_set():
            await power_cut(orchestra, nodes["shop-app-1"], "")
            await until(claimed.is_set, "the loss is known")
        return await commit(*arguments, last=last)

    monkeypatch.setattr(Engine, "make_way", noting)
    monkeypatch.setattr(Precedence, "commit", late)
    assert (await orchestra.serve("scaleNetwork", "down", scale(2)))["state"] == "done"
    assert set(await hosts(orchestra)) == {"shop-app-2", "shop-app-3"}


async def test_a_withdrawal_that_waits_for_the_lost_host_ends_in_one_look(
    orchestra: Orchestra, monkeypatch: pytest.MonkeyPatch
) -> None:
    host, asked = (await apply(orchestra, 3))["shop-app-3"], asyncio.Event()

    async def silent(_tx: Any) -> None:
        asked.set()
        await asyncio.Event().wait()

    monkeypatch.setattr(orchestra.members[host], "prepare", silent)
    monkeypatch.setattr("odyssey.orchestrator.leadership.FREED_SECONDS", 10 * PATIENCE)
    call = asyncio.create_task(orchestra.serve("scaleNetwork", "down", scale(2)))
    await until(asked.is_set, "the withdrawal")
    await power_cut(orchestra, host, "")
    assert (await call)["state"] == "done"
    await until(lambda: "binding/shop-app-3" not in orchestra.members["controller"].documents, "it is fenced")

# SPDX-License-Identifier: AGPL-3.0-or-later
from __future__ import annotations

from unittest.mock import AsyncMock

import pytest

from agents.driver import NodeFacts
from tests.unit.agents.fake_driver import FakeDriver
from tests.unit.agents.test_participant import Stage


async def test_an_agent_tells_which_unknown_nodes_have_ended_and_removes_none() -> None:
    stage = Stage(driver := FakeDriver())
    driver.standing |= {"shop-app-1": NodeFacts("exited", tx="t1"), "shop-app-2": NodeFacts("running", tx="t1")}
    await stage.participant.restorer.restore()
    assert await stage.participant.call("health", {}, AsyncMock()) == {"nodes": {}}
    told = (await stage.participant.call("nodes", {}, AsyncMock()))["nodes"]
    assert {name: one["state"] for name, one in told.items()} == {"shop-app-1": "exited", "shop-app-2": "running"}
    assert len(driver.standing) == 2


async def test_a_node_that_was_down_at_the_start_is_cold_until_it_has_been_healthy() -> None:
    async def cold(*unhealthy: str) -> list[str]:
        driver.unhealthy = set(unhealthy)
        await stage.participant.restorer.restore()
        told = await stage.participant.call("health", {}, AsyncMock())
        return [name for name, one in told["nodes"].items() if one.get("cold")]

    stage, both = Stage(driver := FakeDriver()), ("shop-app-1", "shop-app-2")
    for name in both:
        await stage.add(name, name)
    driver.standing["shop-app-1"] = NodeFacts("exited")
    assert await cold(*both) == ["shop-app-1"]
    assert await cold() == await cold(*both) == []


async def test_an_ended_node_of_a_forgotten_transaction_gives_way(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("agents.participant.NAME_WAIT", 0.02)
    stage = Stage(driver := FakeDriver())
    driver.standing["shop-app-3"] = NodeFacts("exited", tx="forgotten")
    await stage.add("t1")
    assert driver.standing["shop-app-3"].tx == "t1" and not driver.spared

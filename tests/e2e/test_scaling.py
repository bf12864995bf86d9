# SPDX-License-Identifier: AGPL-3.0-or-later
"""A network that scales by itself beside the shop, much shorter than in `make accept ONLY=scaling`."""

from __future__ import annotations

from collections.abc import AsyncIterator

import pytest

from lab.demo.world import World
from tests.accept.scaling import LIMIT, TARGET, WEB, Balanced, document
from tests.accept.shop import holds


@pytest.fixture
async def balanced(shop: World) -> AsyncIterator[Balanced]:
    """Only web, asleep; without a database it starts sooner."""
    wanted = document(scale={"min": 0, "max": 2, "standby": 2}, thresholds=[TARGET | {"target": 20}], dependsOn=None)
    wanted["networks"]["web"]["health"]["path"] = "/alive"
    del wanted["networks"]["db"]
    found = Balanced(shop.lab)
    await found.apply(wanted)
    yield found
    await shop.ctl("platform", "rm", found.world.platform, "--yes")


async def test_it_wakes_grows_under_load_and_tells_why(balanced: Balanced) -> None:
    await balanced.rests(0)
    async with balanced.load(60) as load:

        async def both_answer() -> bool:
            return len(load.counts().servers) == 2

        await holds(both_answer, LIMIT, f"no second node of {WEB} has answered")
        top = (await balanced.world.ctl("top")).out
        explained = (await balanced.world.ctl("explain", WEB)).out
    assert balanced.violations == []
    assert all(name in top for name in (WEB, *load.counts().servers))
    assert "2 of 2 admitted" in explained
    assert "1 to 2" in explained and "cpuPercent target 20" in explained

# SPDX-License-Identifier: AGPL-3.0-or-later
"""The lab's name server, as kdig and delv see it."""

from __future__ import annotations

from pathlib import Path

from lab.demo import names
from lab.demo.world import World
from tests.accept.scenarios.names import Signed, is_right
from tests.accept.shop import Shop
from tests.waiting import until


async def test_operators_nodes_and_customers_are_each_told_their_own(shop: World, tmp_path: Path) -> None:
    running = Shop(shop.lab, tmp_path)
    await shop.ctl("network", "scale", "shop/app", "3")
    await until(lambda: is_right(running))
    assert (await names.check(shop, "app"))[1] == []
    await Signed().play(running, print)
    assert running.violations == []
    assert "0 100 80 lb.shop" in (await shop.ctl("names", "ls", "_http", "--view", "outside")).out
    assert "no such name" in (await shop.ctl("names", "check", "db.shop", "--from", "edge")).out

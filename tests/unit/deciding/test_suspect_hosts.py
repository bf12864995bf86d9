# SPDX-License-Identifier: AGPL-3.0-or-later
"""Starts that fail on one host again and again."""

from __future__ import annotations

from dataclasses import replace
from typing import Any

from odyssey.deciding.decide import decide
from odyssey.deciding.needs import HELD
from odyssey.deciding.outlook import Tries
from tests.unit.deciding.cluster import Cluster
from tests.unit.planning.wishes import apply_platform
from tests.unit.planning.worlds import World, network, platform, snapshot


def host_after(failures: int, *usable: str, **more: Any) -> str:
    """Where a second node goes, for which h2 is the best host, after so many starts have failed there."""
    world = World(snapshot())
    world.wish(apply_platform(platform({"app": network(30, count=1, **more)})))
    cluster = Cluster(world)
    outlook = cluster.look()
    wanted = {"shop/app": replace(world.state.networks["shop/app"], count=2)}
    state = replace(outlook.state, networks=wanted)
    tried = Tries(failures, cluster.now, hosts=frozenset({"h2"}))
    (decision,) = decide(replace(outlook, state=state, now=cluster.now + 60, tries={"shop/app/1": tried})).goals
    world.state = replace(world.state, avoid=dict.fromkeys({"h1", "h2", "h3"} - set(usable), "it is full"))
    world.reach(decision.goal)
    return world.state.nodes["shop-app-2"].host


def test_only_the_last_try_goes_to_another_host() -> None:
    assert [host_after(count, "h1", "h2") for count in range(HELD)] == ["h2"] * (HELD - 1) + ["h1"]


def test_the_last_try_stays_where_no_other_host_takes_the_node() -> None:
    assert host_after(HELD - 1, "h2") == "h2"


def test_a_node_with_a_volume_is_not_put_beside_its_copy() -> None:
    assert host_after(HELD - 1, "h1", "h2", stateful={"volume": "/data"}) == "h2"

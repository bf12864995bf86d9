# SPDX-License-Identifier: AGPL-3.0-or-later
"""A further revision while the only node of a database is being started from a bad one."""

from __future__ import annotations

from dataclasses import replace

from odyssey.model.platform import Platform
from odyssey.model.state import STANDBY
from odyssey.planning.goals import plan
from odyssey.planning.revise import replaced
from tests.unit.deciding.cluster import Cluster
from tests.unit.planning import wishes
from tests.unit.planning.worlds import Json, running, shop


def with_db(value: str) -> Json:
    document = shop()
    document["networks"]["db"]["environment"] = {"V": value}
    return document


def test_it_does_not_wait_for_a_start_that_hangs() -> None:
    cluster = Cluster(world := running())
    old = world.state.nodes["shop-db-1"]
    world.wish(wishes.apply_platform(with_db("bad")))
    for _ in range(20):
        if world.state.nodes_of("shop/db"):
            cluster.go(1)
    state = replace(world.state, pending={old.name: replace(old, phase=STANDBY, revision=2)})
    assert not state.nodes_of("shop/db")
    planned = plan(state, wishes.apply_platform(with_db("good")).goal(state))
    assert "node/shop-db-1" not in planned.locks
    assert replaced(state, Platform.parse(with_db("good"))) == {"shop/db"}

# SPDX-License-Identifier: AGPL-3.0-or-later
"""A host is drained, and the onChange of a node fails that uses what runs there."""

from __future__ import annotations

from dataclasses import replace

import pytest

from odyssey.planning.goals import HostGoal
from tests.unit.deciding.cluster import WELL, Cluster
from tests.unit.planning.worlds import network, opening, platform, running


def used() -> Cluster:
    networks = {"app": network(1, update={"soak": 0}), "lb": network(2, dependsOn={"app": opening(80)})}
    return Cluster(running(platform(networks), hosts=4))


def drain(cluster: Cluster, key: str) -> str:
    """Drain the host of a network's only node, and return that node."""
    (node,) = cluster.world.state.admitted(key)
    cluster.world.reach(HostGoal(node.host, "draining"))
    return node.name


@pytest.mark.parametrize("moved_before", [False, True])
def test_the_node_that_it_knows_stays_whatever_its_number(*, moved_before: bool) -> None:
    cluster = used()
    if moved_before:
        drain(cluster, "shop/app")
        cluster.settle()
    old = drain(cluster, "shop/app")
    while len(cluster.world.state.admitted("shop/app")) == 1:
        cluster.go(1)
    cluster.seen["shop-lb-1"] = replace(WELL, unaware=True)
    assert "shop-lb-1 does not know the new nodes" in cluster.go(6, 10).waits.get("shop/app", "")
    assert old in {node.name for node in cluster.world.state.admitted("shop/app")}
    cluster.seen.clear()
    cluster.settle()
    assert old not in cluster.world.state.nodes


def test_nobody_waits_for_one_that_has_to_go_itself() -> None:
    """It may wait for those that it uses."""
    cluster = used()
    cluster.seen["shop-lb-1"] = replace(WELL, unaware=True)
    old = drain(cluster, "shop/app"), drain(cluster, "shop/lb")
    assert {"start shop-app-2", "start shop-lb-2"} <= {one.subject for one in cluster.go(1).goals}, old

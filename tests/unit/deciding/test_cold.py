# SPDX-License-Identifier: AGPL-3.0-or-later
"""A host has booted, and nobody had missed it."""

from __future__ import annotations

from typing import Any

import pytest

from odyssey.deciding.outlook import NodeSeen
from tests.unit.deciding.cluster import WELL, Cluster
from tests.unit.planning.worlds import network, opening, platform, running

COLD = NodeSeen(healthy=False, seconds=1.0, failures=1, cold=True)


def admitted_beside(first: NodeSeen, **more: Any) -> int:
    cluster = Cluster(running(platform({"app": network(1, count=3, **more)})))
    cluster.seen = {"shop-app-1": first, "shop-app-2": COLD, "shop-app-3": COLD}
    cluster.step()
    return len(cluster.world.state.admitted("shop/app"))


def test_its_nodes_go_at_once_even_if_they_are_most() -> None:
    assert admitted_beside(WELL) == 1


@pytest.mark.parametrize("first", [COLD, NodeSeen(), NodeSeen(healthy=True, seconds=0.5)])
def test_they_stay_if_no_other_one_has_served_meanwhile(first: NodeSeen) -> None:
    assert admitted_beside(first) == 3


@pytest.mark.parametrize("more", [{"stateful": {"volume": "/a"}}, {"peers": opening(7), "control": {}}])
def test_those_with_data_or_a_vote_stay(more: dict[str, Any]) -> None:
    assert admitted_beside(WELL, **more) == 3

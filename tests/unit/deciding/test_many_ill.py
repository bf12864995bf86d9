# SPDX-License-Identifier: AGPL-3.0-or-later
"""What it costs to decide about a network of which many nodes are ill: odysseyd answers nobody meanwhile."""

from __future__ import annotations

import cProfile
from dataclasses import replace

import pytest

from odyssey.deciding.decide import decide
from odyssey.deciding.needs import DEATHS
from odyssey.deciding.outlook import NodeSeen, Outlook
from tests.unit.deciding.cluster import THEN, WELL
from tests.unit.planning.wishes import apply_platform
from tests.unit.planning.worlds import Json, network, platform, running


def outlook(count: int, share: float, ill: NodeSeen, update: Json) -> Outlook:
    world = running(platform({"app": network(1)}))
    world.wish(apply_platform(platform({"app": network(1, **update)})))
    state, first = world.state, world.state.nodes["shop-app-1"]
    nodes = {f"shop-app-{n}": replace(first, name=f"shop-app-{n}", ordinal=n) for n in range(1, count + 1)}
    state = replace(state, nodes=nodes, networks={"shop/app": replace(state.networks["shop/app"], count=count)})
    seen = {name: ill if node.ordinal <= share * count else WELL for name, node in nodes.items()}
    return Outlook(state, THEN, seen, held={"shop/app": THEN})


@pytest.mark.parametrize("update", [{}, {"environment": {"A": "b"}}])
@pytest.mark.parametrize("share", [0.4, 1.0])
@pytest.mark.parametrize("ill", [NodeSeen(healthy=False, failures=3), NodeSeen(deaths=DEATHS)])
def test_twice_as_many_nodes_are_twice_the_work(ill: NodeSeen, share: float, update: Json) -> None:
    def calls(count: int) -> int:
        profile = cProfile.Profile()
        profile.runcall(decide, outlook(count, share, ill, update))
        return sum(one.callcount for one in profile.getstats())

    assert calls(60) < 2.1 * calls(30)

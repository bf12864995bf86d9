# SPDX-License-Identifier: AGPL-3.0-or-later
"""An update that drops a network whose nodes do not start."""

from __future__ import annotations

import pytest

from odyssey.planning.goals import plan
from tests.unit.deciding.cluster import Cluster
from tests.unit.planning.wishes import apply_platform
from tests.unit.planning.worlds import running, shop


@pytest.mark.parametrize("back", [True, False])
def test_nothing_waits_for_its_nodes(back: bool) -> None:
    cluster = Cluster(world := running(), breaks=lambda goal: goal.network == "cache")
    failing, mended = shop(), shop()
    app, db = failing["networks"]["app"], failing["networks"]["db"]
    failing["networks"]["cache"] = {"image": db["image"], "subnet": "10.77.0.0/24", "vlan": 777}
    app["dependsOn"]["cache"], app["environment"] = app["dependsOn"]["db"], {"CACHE": "yes"}
    mended["networks"]["app"]["environment"] = {"CACHE": "no"}
    before = world.state
    goal = apply_platform(failing).goal(before)
    world.carry_out(plan(before, goal).steps[0])

    way = goal.undone(before) if back else apply_platform(mended).goal(world.state)
    assert way is not None
    world.reach(way)
    assert not world.state.nodes_of("shop/cache")
    cluster.go(60)
    assert "shop/cache" not in world.state.networks and cluster.revisions() == {1 if back else 3}

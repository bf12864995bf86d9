# SPDX-License-Identifier: AGPL-3.0-or-later
"""The way of the word that a node returns: from the plan through its agent's journal into a restored store."""

from __future__ import annotations

import pytest

from agents.driver import VolumeFacts
from tests.integration import test_restoring
from tests.unit.planning.worlds import network, platform

cluster = test_restoring.cluster


@pytest.mark.parametrize("removed", [False, True])
async def test_only_a_node_that_was_removed_lowers_the_count(cluster: test_restoring.Cluster, removed: bool) -> None:
    db = network(3, stateful={"volume": "/a"}, drain={"timeout": 0})
    await cluster.serve("removePlatform", "rm", {"platform": "shop"})
    await cluster.serve("addPlatform", "db", {"document": platform({"app": db})})
    host = cluster.running()["shop-app-1"]
    cluster.hosts[host].standing_volumes["shop-app-1-data"] = VolumeFacts("shop-app-1", "shop/app", "/a")
    cluster.copy()
    if removed:
        await cluster.scale(0)
    else:
        await cluster.serve("useHost", "drain", {"Host": {"name": host, "use": "draining", "stopStateful": True}})
    assert not cluster.running()
    await cluster.back()
    assert ("count 1 -> 0" in str(await cluster.ask("store.compare"))) is removed


async def test_all_who_share_a_volume_stay_wanted(cluster: test_restoring.Cluster) -> None:
    app = network(3, count=2, volumes={"/a": {"shared": "media"}}, drain={"timeout": 0})
    await cluster.serve("removePlatform", "rm", {"platform": "shop"})
    await cluster.serve("addPlatform", "db", {"document": platform({"app": app})})
    host = cluster.running()["shop-app-1"]
    cluster.copy()
    await cluster.serve("useHost", "drain", {"Host": {"name": host, "use": "draining", "stopStateful": True}})
    await cluster.back()
    assert "nodes of shop/app: 0 -> 2" in str(await cluster.ask("store.compare"))


async def test_a_stopped_node_tells_the_image_that_has_run_on_its_data(cluster: test_restoring.Cluster) -> None:
    db = network(3, stateful={"volume": "/a"}, drain={"timeout": 0})
    await cluster.serve("removePlatform", "rm", {"platform": "shop"})
    await cluster.serve("addPlatform", "db", {"document": platform({"app": db})})
    host = cluster.running()["shop-app-1"]
    cluster.hosts[host].standing_volumes["shop-app-1-data"] = VolumeFacts("shop-app-1", "shop/app", "/a")
    cluster.copy()
    await cluster.scale(0)  # these agents watch no health, so an update would not end
    await cluster.serve("addPlatform", "later", {"document": platform({"app": db | {"image": "later:2"}})})
    await cluster.serve("useHost", "drain", {"Host": {"name": host, "use": "draining", "stopStateful": True}})
    await cluster.back()
    told = str(await cluster.ask("store.compare"))
    assert "shop/app/2: later:2" in told and "1 -> 2, paused" in told

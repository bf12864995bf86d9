# SPDX-License-Identifier: AGPL-3.0-or-later
"""Two people choose at once among the copies that a node waits for."""

from __future__ import annotations

from unittest.mock import patch

import pytest

from odyssey.model.holdings import Holdings, Needs, Volume
from rdmp.rpc import RpcError
from tests.integration import engine_world
from tests.integration.engine_world import STATEFUL, World
from tests.unit.planning.worlds import network, platform

world = engine_world.world
DATA = "shop-db-1-data"


async def test_a_removal_does_not_count_on_a_copy_that_went_while_a_host_was_slow(world: World) -> None:
    await world.apply(platform({"db": network(1, count=1, stateful=STATEFUL)}))
    hosts = world.participants
    hosts.hosts.remove("h1")
    hosts.volumes = {host: {DATA: Volume("shop-db-1", "shop/db", "/data")} for host in hosts.hosts}
    await world.call("loseHost", "lost", {"Host": {"name": "h1"}})
    await world.call("removeVolume", "forget", {"Volume": {"name": [f"h1/{DATA}"]}})

    async def slowly(needs: Needs) -> dict[str, Holdings]:
        once.stop()
        told = await hosts.holdings(needs)
        assert (await world.call("removeVolume", "one", {"Volume": {"name": [f"h2/{DATA}"]}}))["state"] == "done"
        hosts.volumes["h2"] = {}
        return told

    (once := patch.object(hosts, "holdings", slowly)).start()
    with pytest.raises(RpcError) as refused:
        await world.call("removeVolume", "other", {"Volume": {"name": [f"h3/{DATA}"]}})
    assert not hosts.volumes["h2"] and "waits to come back" in refused.value.faults[0].message

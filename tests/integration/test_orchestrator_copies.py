# SPDX-License-Identifier: AGPL-3.0-or-later
"""Two people choose at once among the copies that a node waits for."""

from __future__ import annotations

import asyncio
from dataclasses import replace
from unittest.mock import patch

import pytest

from odyssey.model.holdings import Holdings, Needs, Volume
from rdmp.rpc import RpcError
from tests.integration import engine_world
from tests.integration.engine_world import STATEFUL, Participants, World
from tests.unit.planning.worlds import network, platform
from tests.waiting import until

world = engine_world.world
DATA = "shop-db-1-data"


async def two_copies(world: World) -> Participants:
    await world.apply(platform({"db": network(1, count=1, stateful=STATEFUL)}))
    hosts = world.participants
    hosts.hosts.remove("h1")
    hosts.volumes = {host: {DATA: Volume("shop-db-1", "shop/db", "/data")} for host in hosts.hosts}
    await world.call("loseHost", "lost", {"Host": {"name": "h1"}})
    await world.call("removeVolume", "forget", {"Volume": {"name": [f"h1/{DATA}"]}})
    return hosts


@pytest.mark.parametrize("ends", [False, True])
async def test_a_removal_does_not_count_on_a_copy_that_went_while_a_host_was_slow(world: World, ends: bool) -> None:
    world.be_patient()
    hosts = await two_copies(world)
    if not ends:
        world.runner.fate = lambda _: "open"

    async def slowly(needs: Needs) -> dict[str, Holdings]:
        once.stop()
        told = await hosts.holdings(needs)
        answer = await world.call("removeVolume", "one", {"Volume": {"name": [f"h2/{DATA}"]}})
        assert answer["state"] == ("done" if ends else "pending")
        hosts.volumes["h2"] = {}
        return told

    (once := patch.object(hosts, "holdings", slowly)).start()
    with pytest.raises(RpcError) as refused:
        await world.call("removeVolume", "other", {"Volume": {"name": [f"h3/{DATA}"]}})
    assert not hosts.volumes["h2"] and "waits to come back" in refused.value.faults[0].message


@pytest.mark.parametrize("ends", [False, True])
async def test_nor_on_one_whose_removal_is_decided_and_not_carried_out(world: World, ends: bool) -> None:
    world.be_patient()
    hosts = await two_copies(world)
    world.runner.fate = lambda _: "open"
    await world.call("removeVolume", "one", {"Volume": {"name": [f"h2/{DATA}"]}})
    (record,) = world.view.unfinished()

    async def slowly(needs: Needs) -> dict[str, Holdings]:
        once.stop()
        told = await hosts.holdings(needs)
        if ends:
            await world.log.advance(record.id, record.revision, {}, {}, True)
            hosts.volumes["h2"] = {}
        return told

    (once := patch.object(hosts, "holdings", slowly)).start()
    with pytest.raises(RpcError) as refused:
        await world.call("removeVolume", "other", {"Volume": {"name": [f"h3/{DATA}"]}})
    assert "waits to come back" in refused.value.faults[0].message


async def test_a_removal_that_its_host_does_not_confirm_holds_up_no_other(world: World) -> None:
    hosts = await two_copies(world)
    hosts.volumes["h3"] = {**hosts.volumes["h3"], "blog-db-1-data": Volume("blog-db-1", "blog/db", "/data")}
    with patch.object(world.runner, "fate", lambda _: "open"):
        assert (await world.call("removeVolume", "one", {"Volume": {"name": [f"h2/{DATA}"]}}))["state"] == "pending"
    assert (await world.call("removeVolume", "other", {"Volume": {"name": ["h3/blog-db-1-data"]}}))["state"] == "done"


async def test_a_removal_that_others_keep_overtaking_ends(world: World) -> None:
    hosts = await two_copies(world)
    ask = hosts.holdings

    async def overtaken(needs: Needs) -> dict[str, Holdings]:
        world.view.volumes_released += 1
        return await ask(needs)

    with patch.object(hosts, "holdings", overtaken), pytest.raises(RpcError, match="repeat later"):
        await world.call("removeVolume", "one", {"Volume": {"name": [f"h2/{DATA}"]}})


@pytest.mark.parametrize("count", [0, 1])
async def test_the_copy_that_a_move_is_making_is_not_removed_once_it_has_become_the_data(
    world: World, count: int
) -> None:
    await world.apply(platform({"db": network(3, count=1, stateful=STATEFUL)}))
    await world.call("scaleNetwork", "scale", {"platform": "shop", "Network": {"name": "db", "count": count}})
    data = Volume("shop-db-1", "shop/db")
    world.participants.volumes = {"h1": {DATA: data}, "h3": {DATA: replace(data, unfinished=True)}}
    node = {"name": "db", "Node": {"name": "shop-db-1", "host": "h3"}}
    moving = asyncio.create_task(world.call("moveVolume", "move", {"platform": "shop", "Network": node}))
    await until(lambda: "move/h3" in world.engine.locks.taken(), "the move has begun")
    with pytest.raises(RpcError, match="plan is refused") as refused:
        await world.call("removeVolume", "rm", {"Volume": {"name": [f"h3/{DATA}"]}})
    assert "shop-db-1 is being moved" in refused.value.faults[0].message
    for _ in range(3):
        world.runner.copied.put_nowait(None)
    assert (await moving)["state"] == "done"

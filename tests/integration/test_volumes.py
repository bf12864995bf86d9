# SPDX-License-Identifier: AGPL-3.0-or-later
"""Volumes are seen and removed by those who may, once, and only while no node uses them."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator
from pathlib import Path
from typing import Any

import pytest

from rdmp.rpc import RpcError
from tests.integration.orchestra import HOSTS, INVENTORY, Orchestra
from tests.integration.test_orchestrator_roles import ROLES, somebody
from tests.unit.planning.worlds import network, platform
from tests.waiting import until

DATA = "shop-db-1-data"


def held(node: str, of: str | None, **more: Any) -> dict[str, Any]:
    """A volume as an agent tells of it."""
    return {"node": node, "network": of, "path": "/data", "size": 4096, "user": None, "used": None, **more}


@pytest.fixture
async def orchestra(tmp_path: Path) -> AsyncIterator[Orchestra]:
    """A stateful network that is scaled to 0, and volumes of platforms that have gone."""
    whole = Orchestra(tmp_path)
    whole.roles = ROLES
    for name in HOSTS:
        whole.members[name].volumes = {}
    await whole.start()
    await whole.join()
    await whole.serve("setInventory", "inventory", {"document": INVENTORY})
    document = platform({"db": network(30, count=1, stateful={"volume": "/data"})})
    assert (await whole.serve("addPlatform", "apply", {"document": document}))["state"] == "done"
    whole.members["h1"].volumes = {DATA: held("shop-db-1", "shop/db", used="2026-12-17T12:00:00+00:00")}
    assert (await scale(whole, "down", 0))["state"] == "done"
    whole.members["h2"].volumes = {"bank-db-1-data": held("bank-db-1", "bank/db"), "old": held("x-y-1", None)}
    yield whole
    await whole.leave()
    await whole.stop()


async def scale(orchestra: Orchestra, call_id: str, count: int, **options: Any) -> Any:
    system = {"platform": "shop", "Network": {"name": "db", "count": count}}
    return await orchestra.serve("scaleNetwork", call_id, system, **options)


def request(*names: str, **system: Any) -> dict[str, Any]:
    data = [{"System": {"Volume": {"name": list(names)}, **system}}]
    return {"SYSServiceID": "removeVolume", "id": f"rm-{len(names)}-{names[0][:2]}", "data": data}


async def test_all_volumes_are_listed_also_of_platforms_that_have_gone(orchestra: Orchestra) -> None:
    found = (await orchestra.ask("volume.list"))["volumes"]
    assert [(item["host"], item["volume"], item["platform"]) for item in found] == [
        ("h1", DATA, "shop"), ("h2", "bank-db-1-data", "bank"), ("h2", "old", None),
    ]  # fmt: skip
    assert found[0] == {
        "volume": DATA, "host": "h1", "node": "shop-db-1", "platform": "shop", "network": "db", "path": "/data",
        "connected": True, "size": 4096, "user": None, "used": "2026-12-17T12:00:00+00:00",
        "unfinished": False, "old": False, "awaited": False, "rival": False, "moving": False,
        "original": True, "orphan": False, "source": None, "movedTo": None,
    }  # fmt: skip
    assert [item["orphan"] for item in found[1:]] == [True, False]
    await orchestra.leave("h1")
    (away,) = (await orchestra.ask("volume.list", platform="shop"))["volumes"]
    assert (away["host"], away["volume"], away["connected"], away["size"]) == ("h1", DATA, False, None)


async def test_a_role_of_one_platform_sees_and_removes_its_volumes_only(orchestra: Orchestra) -> None:
    async with somebody(orchestra, "shop") as client:
        (mine,) = (await client.call("volume.list", {"platform": "shop"}))["volumes"]
        assert mine["volume"] == DATA
        for method, params in (
            ("volume.list", {}),
            ("volume.list", {"platform": "bank"}),
            ("service.call", request("h2/bank-db-1-data")),
            ("service.call", request("h2/bank-db-1-data", platform="bank")),
        ):
            with pytest.raises(RpcError) as refused:
                await client.call(method, params)
            assert refused.value.code == "forbidden"
        with pytest.raises(RpcError) as refused:
            await client.call("service.call", request("h2/bank-db-1-data", "h2/old", platform="shop"))
        assert [fault.path[-8:] for fault in refused.value.faults] == [".name[0]", ".name[1]"]
        assert (await client.call("service.call", request(f"h1/{DATA}", platform="shop")))["state"] == "done"
    assert orchestra.members["h1"].volumes == {} and len(orchestra.members["h2"].volumes or ()) == 2


async def test_a_volume_goes_once_and_its_node_begins_anew(orchestra: Orchestra) -> None:
    system = {"Volume": {"name": [f"h1/{DATA}"]}}
    answer = await orchestra.serve("removeVolume", "rm", system)
    await orchestra.stop()
    await orchestra.start()
    assert await orchestra.serve("removeVolume", "rm", system) == answer
    assert [stage for _, _, stage in orchestra.members["h1"].seen].count("erase") == 1
    changes = (await scale(orchestra, "up", 1))["plan"]["changes"]
    assert [item["detail"] for item in changes if item["kind"] == "volume"] == ["new and empty on h1"]


async def test_a_volume_that_somebody_removed_is_missed_until_the_caller_says_so(orchestra: Orchestra) -> None:
    orchestra.members["h1"].volumes = {}  # docker volume prune
    with pytest.raises(RpcError) as refused:
        await scale(orchestra, "up", 1)
    (fault,) = refused.value.faults
    assert f"{DATA} on h1, which does not have it any more" in fault.message and "--new-volume" in fault.message
    assert (await scale(orchestra, "up", 1, newVolume=True))["state"] == "done"


@pytest.mark.parametrize("restart", [False, True])
async def test_the_host_is_stored_of_a_share_that_a_failed_start_made(orchestra: Orchestra, restart: bool) -> None:
    document = platform({"db": network(30, count=0, volumes={"/media": {"shared": "media"}})})
    assert (await orchestra.serve("addPlatform", "share", {"document": document}))["state"] == "done"
    host = orchestra.members["h1"]
    host.refusal, host.gates["prepare"] = "it has ended", asyncio.Event()
    starting = asyncio.create_task(scale(orchestra, "fails", 1))
    await until(host.reached.is_set)
    host.volumes["shop-media-shared-1-data"] = held("shop-media-shared-1", "shop/media-shared")
    if restart:
        await orchestra.stop()
        await orchestra.start()
    host.gates["prepare"].set()
    await asyncio.gather(starting, return_exceptions=True)

    async def stored() -> Any:
        return (await orchestra.ask("state.get", prefix="homes/shop/media"))["documents"]

    await until(stored)
    assert await stored() == {"homes/shop/media-shared": {"homes": {"shop-media-shared-1": "h1"}}}

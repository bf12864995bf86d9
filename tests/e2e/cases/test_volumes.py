# SPDX-License-Identifier: AGPL-3.0-or-later
"""What a node has written outlives its repair and its scaling; a lost volume is not replaced without a word."""

from __future__ import annotations

import asyncio
from typing import Any

import docker

from lab.demo.world import World, until
from tests.e2e.cases.conftest import Apply
from tests.e2e.cases.images import VOLUME
from tests.e2e.cases.platforms import network, platform

NODE = "vol-db-1"
BESIDE = "/var/lib/data/beside"
"""Below what the image declares as a volume, and beside the volume of the document."""
STATEFUL = {"volume": "/var/lib/data/data"}


async def engine(world: World) -> Any:
    """The engine of the host on which the node runs, or its volume lies."""
    (volume,) = [item for item in (await world.ask("volume.list"))["volumes"] if item["volume"] == f"{NODE}-data"]
    return docker.APIClient(f"unix://{world.lab.docker_socket(volume['host'])}")


def run(client: Any, command: str) -> str:
    """What a shell command prints in the node."""
    printed: bytes = client.exec_start(client.exec_create(NODE, ["sh", "-c", command])["Id"])
    return printed.decode()


async def renewed(client: Any, before: str) -> bool:
    """Whether the agent has made the node's container again."""
    try:
        found = client.inspect_container(NODE)
    except docker.errors.NotFound:
        return False
    return bool(found["Id"] != before and found["State"]["Running"])


async def test_nothing_that_a_node_has_written_is_lost(apply: Apply) -> None:
    world = await apply(platform("vol", db=network(60, image=VOLUME, stateful=STATEFUL)))
    client = await engine(world)
    run(client, f"echo kept > {BESIDE}")

    before = client.inspect_container(NODE)["Id"]
    client.remove_container(f"{NODE}.sandbox", force=True)
    await until(lambda: renewed(client, before), 20, lambda: f"{NODE} was made again")
    assert run(client, f"cat {BESIDE}") == "kept\n"

    await world.ctl("network", "scale", "vol/db", "0")
    listed = (await world.ctl("volume", "ls", "--platform", "vol", "-o", "json")).json()["volumes"]
    assert sorted(item["path"] for item in listed) == ["/var/lib/data", STATEFUL["volume"]]
    assert all(item["used"] and item["size"] and not item["user"] for item in listed)
    await world.ctl("network", "scale", "vol/db", "1")
    assert run(client, f"cat {BESIDE}") == "kept\n"

    await world.ctl("network", "scale", "vol/db", "0")
    client.remove_volume(f"{NODE}-data")  # as `docker volume prune` does
    refused = await world.ctl("network", "scale", "vol/db", "1", check=False)
    assert refused.code == 3 and "does not have it" in refused.err and "--new-volume" in refused.err
    await world.ctl("network", "scale", "vol/db", "1", "--new-volume")
    await world.ctl("platform", "rm", "vol", "--yes")
    await world.ctl("volume", "rm", "--unused", "--orphans", "--platform", "vol", "--yes")
    assert not (await world.ask("volume.list", {"platform": "vol"}))["volumes"]


async def test_two_networks_have_one_volume_which_moves_when_they_have_gone(apply: Apply) -> None:
    writes, reads = {"/media": {"shared": "media"}}, {"/srv": {"shared": "media", "readOnly": True}}
    document = platform("vol", db=network(60, volumes=writes), web=network(61, volumes=reads))
    world = await apply(document)
    (before,) = await world.nodes("db", "admitted")
    await world.ctl("exec", NODE, "--", "sh", "-c", "echo both > /media/file")
    assert "Read-only" in (await world.ctl("exec", "vol-web-1", "--", "touch", "/srv/new", check=False)).err
    await world.ctl("platform", "rm", "vol", "--yes")
    await world.ctl("volume", "move", "vol-media-shared-1", "h2" if before["host"] == "h1" else "h1")
    world = await apply(document)
    assert (await world.nodes("web", "admitted"))[0]["host"] != before["host"]
    assert (await world.ctl("exec", "vol-web-1", "--", "cat", "/srv/file")).out == "both\n"
    await world.ctl("platform", "rm", "vol", "--yes")
    await world.ctl("volume", "rm", "--unused", "--orphans", "--platform", "vol", "--yes")


async def test_a_node_moves_with_what_it_wrote_last_and_comes_back_if_it_cannot(apply: Apply) -> None:
    flushed = f"{STATEFUL['volume']}/flushed"
    last_words = {"END_SECONDS": "0.2", "FLUSHED": flushed}
    world = await apply(platform("vol", db=network(60, image=VOLUME, stateful=STATEFUL, environment=last_words)))
    (before,), old = await world.nodes("db", "admitted"), await engine(world)
    target = "h2" if before["host"] == "h1" else "h1"
    new = docker.APIClient(f"unix://{world.lab.docker_socket(target)}")

    run(old, f"truncate -s 1T {BESIDE}")
    endless = asyncio.create_task(world.ctl("volume", "move", NODE, target, check=False))

    async def copies() -> bool:
        return bool(new.containers(filters={"name": "rsync"}))

    await until(copies, 60, lambda: "the copy began")
    await world.ctl("host", "cordon", target)
    ended = await endless
    await world.ctl("host", "uncordon", target)
    assert "cordoned" in ended.err and "Nothing was changed" in ended.err
    run(old, f"rm {BESIDE}")

    new.create_container(VOLUME, name=NODE)  # in the way, which nobody sees before the start
    failed = await world.ctl("volume", "move", NODE, target, check=False)
    new.remove_container(NODE, v=True)
    assert failed.code == 4 and "is undone" in failed.err
    assert "unfinished copy" in (await world.ctl("volume", "ls")).out
    assert run(old, f"rm {flushed}; echo kept > {BESIDE}") == ""

    await world.ctl("volume", "move", NODE, target)
    (after,) = await world.nodes("db", "admitted")
    assert (after["host"], after["address"]) == (target, before["address"])

    async def noted() -> bool:
        return any(item["movedTo"] for item in (await world.ask("volume.list", {"platform": "vol"}))["volumes"])

    await until(noted, 60, lambda: "the old host has noted the move")
    await world.ctl("volume", "rm", "--unused", "--platform", "vol", "--yes")
    assert run(new, f"cat {BESIDE} {flushed}") == "kept\nyes"
    left = (await world.ask("volume.list", {"platform": "vol"}))["volumes"]
    assert [(item["host"], item["unfinished"]) for item in left] == [(target, False)] * 2
    await world.ctl("platform", "rm", "vol", "--yes")
    await world.ctl("volume", "rm", "--unused", "--orphans", "--platform", "vol", "--yes")

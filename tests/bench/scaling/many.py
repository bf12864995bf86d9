# SPDX-License-Identifier: AGPL-3.0-or-later
"""Many nodes at once, beside as many `docker run`. `python -m tests.bench.scaling.many` measures on a running lab.

Both start the shop's application, spread evenly over the hosts, with the same limits and mounted files, and both are
timed until every program answers HTTP. The bare containers have no network, which is the least that Docker can do.
The nodes are also attached, admitted by the switches and journalled, and the call is answered.
"""

from __future__ import annotations

import asyncio
import json
import secrets
import sys
import tempfile
import time
from collections.abc import Sequence
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass
from itertools import cycle, islice
from pathlib import Path
from typing import Any

from lab import Lab
from lab.demo import netns, observe, web
from lab.demo.world import World, WorldError
from rdmp.client import Client
from rdmp.endpoints import Endpoint
from tests.bench.measure import CALL_TIMEOUT, PORT, output

NODES = 24
GOAL = 1.5
"""How many times as long as the bare containers the nodes may take."""

BASELINE = (
    "as many `docker run -d --network none` in parallel, of the same image with the same limits and mounts on the same"
    " hosts, until every program answers HTTP"
)
PLATFORM, NETWORK, IMAGE, PATH = "many", "app", "shop-app:1", "/alive"
CPUS, MEMORY_MIB = 0.5, 128
ASK_PAUSE = 0.01  # s between two requests to the one bare container that is waited for


@dataclass(frozen=True, slots=True)
class Many:
    """Seconds until all `nodes` serve, until all `bare` containers do, and until their commands had `returned`."""

    nodes: float
    bare: float
    returned: float

    @property
    def ratio(self) -> float:
        """What GOAL is about."""
        return self.nodes / self.bare


async def measure(lab: Lab, count: int = NODES, turns: int = 3) -> list[Many]:
    """Start `count` nodes and as many bare containers, in turn, on a lab that is up; leaves nothing.

    Raises WorldError, RpcError.
    """
    standing = len(lab.settings.hosts)  # one on each host warms its caches, and lends its files to the bare containers
    world = World(lab, _platform(standing, count))
    with tempfile.TemporaryDirectory(prefix="odyssey-bench-") as folder:
        path = Path(folder) / "platform.json"
        path.write_text(json.dumps(world.document), encoding="utf-8")
        await world.ctl("platform", "apply", str(path))
    try:
        found = []
        for _ in range(turns):
            nodes = await _nodes(lab, count)
            await world.ctl("network", "scale", f"{PLATFORM}/{NETWORK}", str(standing))
            found.append(Many(nodes, *await _bare(world, count)))
        return found
    finally:
        await world.ctl("platform", "rm", PLATFORM, "--yes")


def _platform(standing: int, count: int) -> dict[str, Any]:
    network = {
        "subnet": "172.16.240.0/24",
        "vlan": 940,
        "image": IMAGE,
        "scale": {"min": 1, "max": standing + count, "count": standing},
        "files": {"/run/secrets/db-password": {"text": "there is no database"}},
        "health": {"type": "http", "port": PORT, "path": PATH, "interval": 0.2, "timeout": 2.0, "deadline": 60},
        "resources": {"cpus": CPUS, "memoryMiB": MEMORY_MIB},
    }
    return {"platform": PLATFORM, "networks": {NETWORK: network}}


async def _nodes(lab: Lab, count: int) -> float:
    request = {
        "SYSServiceID": "addNode",
        "id": f"bench-{secrets.token_hex(4)}",
        "data": [{"System": {"platform": PLATFORM, "Network": {"name": NETWORK, "Node": {"count": count}}}}],
    }
    async with Client() as client:
        await client.connect(Endpoint.parse(f"unix:{lab.settings.unix_socket}"))
        begun = time.monotonic()
        answer = await client.call("service.call", request, timeout=CALL_TIMEOUT)
        taken = time.monotonic() - begun
    if answer["state"] != "done":
        raise WorldError(f"adding {count} nodes ended as {answer['state']}: {answer.get('error')}")
    return taken


async def _bare(world: World, count: int) -> tuple[float, float]:
    """Seconds until all answer, and until all commands had returned."""
    lenders = [(world.lab.docker_socket(node["host"]), node["node"]) for node in await world.nodes(NETWORK)]
    places = [(engine, f"bench-bare-{n}", node) for n, (engine, node) in enumerate(islice(cycle(lenders), count))]
    commands = [_run_command(*place) for place in places]
    try:
        begun = time.monotonic()
        await asyncio.to_thread(_in_parallel, commands)
        returned = time.monotonic() - begun
        async with asyncio.timeout(CALL_TIMEOUT):
            for engine, name, _ in places:
                await answers(observe.ask_engine(engine, f"/containers/{name}/json")["State"]["Pid"])
        return time.monotonic() - begun, returned
    finally:
        removals = [["docker", "-H", f"unix://{engine}", "rm", "-f", "-v", name] for engine, name, _ in places]
        await asyncio.to_thread(_in_parallel, removals)


def _run_command(engine: Path, name: str, lender: str) -> list[str]:
    mounts = observe.ask_engine(engine, f"/containers/{lender}/json")["Mounts"]
    binds = [f"--volume={mount['Source']}:{mount['Destination']}:ro" for mount in mounts if mount["Type"] == "bind"]
    limits = [f"--cpus={CPUS}", f"--memory={MEMORY_MIB}m"]
    return ["docker", "-H", f"unix://{engine}", "run", "-d", "--network=none", f"--name={name}", *limits, *binds, IMAGE]


def _in_parallel(commands: Sequence[list[str]]) -> None:
    with ThreadPoolExecutor(len(commands)) as threads:
        list(threads.map(output, commands))


async def answers(pid: int) -> None:
    """Wait until the program of a process answers HTTP inside its container."""
    while True:
        try:
            await web.get(netns.of_pid(pid), "127.0.0.1", PORT, PATH, timeout=CALL_TIMEOUT)
        except web.WebError:
            await asyncio.sleep(ASK_PAUSE)
        else:
            return


if __name__ == "__main__":
    for turn in asyncio.run(measure(Lab(), *map(int, sys.argv[1:]))):
        print(f"nodes {turn.nodes:.2f} s, bare {turn.bare:.2f} s (returned {turn.returned:.2f} s): {turn.ratio:.2f}")

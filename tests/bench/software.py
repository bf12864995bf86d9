# SPDX-License-Identifier: AGPL-3.0-or-later
"""Images, `exec` and a move of volumes, each beside the same by hand.

`python -m tests.bench.software` measures on a running lab.
"""

from __future__ import annotations

import asyncio
import datetime
import io
import os
import statistics
import subprocess
import tarfile
import tempfile
import time
import uuid
from collections.abc import Mapping
from pathlib import Path
from typing import Any

import docker

from agents.docker.image import busybox
from lab import Lab
from lab.demo.world import World, WorldError
from rdmp.client import Client
from rdmp.endpoints import Endpoint
from tests.bench.document import row, write_part
from tests.bench.measure import processor
from tests.bench.starting import TARGET

IMAGE, MEGABYTES, NODE = "bench-large:1", 450, "large-db-1"
TURNS, EXECS = 9, 60
SECONDS = 600.0
ECHO = ["/busybox", "echo", "x"]
Pairs = list[tuple[float, float]]
"""Seconds of Odyssey and by hand, for each turn."""


class Bench:
    """The measurements on a lab with three hosts."""

    def __init__(self, lab: Lab, client: Client) -> None:
        self._client = client
        self._world = World(lab, _platform())
        self._urls = {host: f"unix://{lab.docker_socket(host)}" for host in lab.settings.hosts}
        self._engines = {host: docker.APIClient(url, timeout=SECONDS) for host, url in self._urls.items()}
        self._first, *self._others = self._urls

    async def _call(self, service: str, system: Mapping[str, Any]) -> list[float]:
        """When each step of a service call was first told of, and when it was answered."""
        begun: dict[int, float] = {}

        def hear(message: Mapping[str, Any]) -> None:
            if "step" in message:
                begun.setdefault(message["step"], time.perf_counter())

        request = {"SYSServiceID": service, "id": uuid.uuid4().hex, "data": [{"System": system}]}
        answer = await self._client.call("service.call", request, timeout=SECONDS, on_progress=hear)
        if answer["state"] != "done":
            raise WorldError(f"{service}: {answer['error']['message']}")
        return [*begun.values(), time.perf_counter()]

    def _forget(self) -> None:
        for host in self._others:  # Docker refuses where the image did not come
            self._engines[host].remove_image(IMAGE)
        os.sync()

    async def image(self) -> tuple[float, float]:
        """The first step of an apply, which brings the image to two hosts."""
        save = f"docker -H {self._urls[self._first]} save {IMAGE}"
        lines = [f"{save} | docker -H {self._urls[host]} load" for host in self._others]
        by_hand = await asyncio.to_thread(_timed, *lines)
        await asyncio.to_thread(self._forget)
        times = await self._call("addPlatform", {"document": _platform(scale={"min": 3, "max": 3})})
        await self._call("removePlatform", {"platform": "large"})
        await asyncio.to_thread(self._forget)
        return times[1] - times[0], by_hand

    async def exec(self) -> tuple[float, float]:
        """From the call to the first byte, on connections that stand."""
        engine = self._engines[self._first]
        begun = time.perf_counter()
        async with self._client.stream("exec", {"node": NODE, "command": ECHO}) as stream:
            printed = await stream.read()
            ours = time.perf_counter() - begun
            await stream.result()
        begun = time.perf_counter()
        engine.inspect_container(NODE)  # as the command `docker exec` does
        output = engine.exec_start(engine.exec_create(NODE, ECHO), stream=True)
        first = next(output)
        theirs = time.perf_counter() - begun
        if first + b"".join(output) != b"x\n" or not printed.endswith(first):
            raise WorldError(f"echo printed {printed!r} and {first!r}")
        return ours, theirs

    async def move(self, target: str) -> tuple[float, float, float]:
        """Until the node is withdrawn; from then until it serves again; and rsync from folder to folder."""
        (volume,) = (await self._world.ask("volume.list", {"platform": "large"}))["volumes"]
        folder = self._engines[volume["host"]].inspect_volume(volume["volume"])["Mountpoint"]
        with tempfile.TemporaryDirectory(dir=self._world.lab.settings.directory) as copy:
            by_hand = await asyncio.to_thread(_timed, f"rsync --archive {folder}/ {copy} && sync -f {copy}")
        node = {"name": NODE, "host": target}
        times = await self._call("moveVolume", {"platform": "large", "Network": {"name": "db", "Node": node}})
        await self._world.ctl("volume", "rm", f"{volume['host']}/{volume['volume']}", "--yes")
        return times[1] - times[0], times[-1] - times[1], by_hand

    async def run(self) -> dict[tuple[str, str, str], Pairs]:
        """All turns, by what was measured, beside what, and the goal."""
        await asyncio.to_thread(lambda: self._engines[self._first].import_image_from_data(_rootfs(), *IMAGE.split(":")))
        images = [await self.image() for _ in range(TURNS)]
        await self._call("addPlatform", {"document": _platform(volumes={"/data": {}})})  # filled from the image
        await asyncio.to_thread(os.sync)
        execs = [await self.exec() for _ in range(EXECS)]
        hosts = self._others[0], self._first
        moves = [await self.move(hosts[turn % 2]) for turn in range(TURNS + 1)][1:]  # the first brings the image too
        await self._call("removePlatform", {"platform": "large"})
        await self._world.ctl("volume", "rm", "--unused", "--orphans", "--yes", "--platform", "large")
        await self._world.ctl("image", "rm", IMAGE)
        size, rsync = f"{MEGABYTES} MB", "`rsync` from folder to folder"
        return {
            (f"an image of {size} to two hosts", r"two `docker save \| docker load` at once", "at most 1.2"): images,
            ("`exec`: call to first byte", "the API calls of `docker exec`", "at most 1.5"): execs,
            (f"`volume move` of {size}: while the node serves", rsync, ""): [(one[0], one[2]) for one in moves],
            ("the same: the gap, with nothing to drain", rsync, ""): [one[1:] for one in moves],
        }


def _platform(**more: Any) -> dict[str, Any]:
    return {"platform": "large", "networks": {"db": {"image": IMAGE, "command": ["/busybox", "sleep", "9999"], **more}}}


def _rootfs() -> bytes:
    packed = io.BytesIO()
    with tarfile.open(fileobj=packed, mode="w") as archive:
        archive.add(busybox(), "busybox")
        for number in range(MEGABYTES):
            member = tarfile.TarInfo(f"data/{number}")
            member.size = 1_000_000
            archive.addfile(member, io.BytesIO(os.urandom(member.size)))
    return packed.getvalue()


def _timed(*lines: str) -> float:
    """Seconds until all command lines, begun at once, have ended."""
    begun = time.perf_counter()
    running = [subprocess.Popen(["sh", "-c", line], stdout=subprocess.DEVNULL) for line in lines]
    if {one.wait(SECONDS) for one in running} != {0}:
        raise WorldError(f"this failed: {' & '.join(lines)}")
    return time.perf_counter() - begun


def _row(names: tuple[str, str, str], pairs: Pairs) -> str:
    ours, theirs = ([1000 * seconds for seconds in side] for side in zip(*pairs, strict=True))
    told = [f"{statistics.median(one):.0f} ({min(one):.0f} to {max(one):.0f})" for one in (ours, theirs)]
    ratio = statistics.median(ours) / statistics.median(theirs)
    return row(names[0], told[0], names[1], told[1], f"**{ratio:.2f}**", names[2])


async def write(lab: Lab, target: Path = TARGET) -> str:
    """Measure on a running lab without a platform, and put the result into docs/benchmarks.md."""
    load = os.getloadavg()[0]
    async with Client() as client:
        await client.connect(Endpoint.parse(f"unix:{lab.settings.unix_socket}"))
        measured = await Bench(lab, client).run()
    text = "\n".join([
        "## Images, exec and volumes",
        "",
        f"Written by `make bench` on {datetime.datetime.now(datetime.UTC):%Y-%m-%d %H:%M} UTC; {os.cpu_count()} cores, "
        f"{processor()}; load average {load:.1f} before.",
        f"{TURNS} turns, {EXECS} of `exec`. Milliseconds: median (smallest to largest). All hosts share the cores and",
        "one disk. Odyssey's bytes pass mutual TLS, those by hand a pipe. The data is random, in files of 1 MB.",
        "",
        "| what | Odyssey | beside | by hand | times | goal |",
        "|---|---|---|---|---|---|",
        *(_row(*one) for one in measured.items()),
        "",
    ])  # fmt: skip
    write_part(target, "software", text)
    return text


if __name__ == "__main__":
    print(asyncio.run(write(Lab())))

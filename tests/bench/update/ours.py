# SPDX-License-Identifier: AGPL-3.0-or-later
"""The measurement with Odyssey."""

from __future__ import annotations

import asyncio
import json
import tempfile
import time
from collections.abc import AsyncIterator
from contextlib import AsyncExitStack, asynccontextmanager
from pathlib import Path

from lab import Lab
from lab.demo.load import Load
from lab.demo.world import World, until
from tests.bench.update.load import AT_ONCE, CALM, KEPT, NODES, RATE, Result, result
from tests.e2e.cases.images import load_images
from tests.e2e.cases.platforms import Document, network, platform, ports

SERVICE = "172.16.80.1"
LOST = "h2"


def document() -> Document:
    """Twelve nodes behind one address, replaced as many at a time as Swarm replaces, and without a soak."""
    web = network(
        80, scale={"min": 1, "max": NODES, "count": NODES}, service={"address": SERVICE},
        exposedTo={"edge": ports(8080)}, update={"maxSurge": AT_ONCE, "soak": 0},
        resources={"cpus": 0.1, "memoryMiB": 64}, drain={"timeout": 10},
    )  # fmt: skip
    return platform("bench", web=web)


class Odyssey:
    """The lab with everything on it; its client is at the border."""

    def __init__(self, lab: Lab) -> None:
        self._lab = lab
        self._world = World(lab, document())

    async def measure(self) -> list[Result]:
        """An update, then a host without power."""
        with tempfile.TemporaryDirectory(prefix="bench-") as folder:
            file = Path(folder) / "platform.json"
            file.write_text(json.dumps(document()), encoding="utf-8")
            await asyncio.to_thread(load_images, self._lab, Path(folder))
            await self._world.settled()
            await self._world.ctl("platform", "apply", str(file))
        found: list[Result] = []
        async with self._measured("Odyssey: update", found):
            await self._world.ctl("rollout", "restart", "bench/web", timeout=600)
        async with self._measured("Odyssey: host lost", found):
            await asyncio.to_thread(self._lab.poweroff, LOST)
            await until(self._all_serve, 120, lambda: "not all nodes serve again")
        return found

    async def _all_serve(self) -> bool:
        nodes = await self._world.nodes("web", "admitted")
        return len(nodes) == NODES and all(node["host"] != LOST for node in nodes)

    @asynccontextmanager
    async def _measured(self, name: str, found: list[Result]) -> AsyncIterator[None]:
        edge, url = self._lab.netns("edge"), f"http://{SERVICE}:8080/"
        loads = [Load(edge, [url], rate=RATE), Load(edge, [url], rate=RATE, keep=KEPT)]
        async with AsyncExitStack() as stack:
            for load in loads:
                await stack.enter_async_context(load)
            await asyncio.sleep(CALM)
            begun = time.monotonic()
            yield
            seconds = time.monotonic() - begun
            await asyncio.sleep(CALM)
            counts = [await load.finish() for load in loads]
        summaries = [{"sent": one.sent, "failed": one.failed} for one in counts]
        found.append(result(name, seconds, summaries, (text for one in counts for text in one.failures)))

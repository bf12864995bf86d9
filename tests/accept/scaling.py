# SPDX-License-Identifier: AGPL-3.0-or-later
"""The platform `balanced` for scaling scenarios, and a load that is given in percent of one node's processor."""

from __future__ import annotations

import asyncio
import json
import secrets
import tempfile
import time
from abc import abstractmethod
from collections.abc import AsyncIterator, Mapping
from contextlib import asynccontextmanager
from pathlib import Path
from typing import Any

from lab import Lab
from lab.demo import web as http
from lab.demo.load import Load
from lab.demo.world import CTL_TIMEOUT, POLL, CtlResult, World, WorldError, until
from rdmp.client import Client
from rdmp.endpoints import Endpoint
from tests.accept.scenario import Note, Options, Report, Scenario
from tests.accept.shop import Document

DOCUMENT = Path(__file__).parents[2] / "examples/balanced/platform.json"
WEB = "balanced/web"
SERVICE, PORT = "172.16.60.1", 8080
CPUS = 0.25
"""The limit of a web node."""
COST = 0.0105
"""Processor seconds of a request: `WORK` of the application, and about half a millisecond for HTTP."""
TARGET = {"metric": "cpuPercent", "target": 60}
SCALE = {"min": 1, "max": 6, "standby": 2}
PATIENCE = 30.0
"""Seconds after which a request without an answer is lost."""
LIMIT = 120.0
"""Seconds to wait for what has to come, however late."""


def document(**web: Any) -> Document:
    """`balanced`, whose web has `SCALE` and `TARGET`; `web` are other fields of it, and None takes one away."""
    found: Document = json.loads(DOCUMENT.read_text(encoding="utf-8"))
    ours = {"scale": SCALE, "thresholds": [TARGET], "resources": {"cpus": CPUS, "memoryMiB": 128}}
    fields = found["networks"]["web"] | ours | web
    found["networks"]["web"] = {name: value for name, value in fields.items() if value is not None}
    return found


def sleeping(idle: float, standby: int = 1) -> Document:
    """The same with no node once nobody has been connected for `idle` seconds."""
    return document(scale=SCALE | {"min": 0, "standby": standby, "idle": idle})


def manual(standby: int, count: int = 1) -> Document:
    """The same without thresholds."""
    return document(scale=SCALE | {"count": count, "standby": standby}, thresholds=None)


def rate(percent: float) -> float:
    """Requests a second that cost so many percent of one node."""
    return percent / 100 * CPUS / COST


class Balanced:
    """The platform on a lab; `check` collects what was not as promised."""

    def __init__(self, lab: Lab) -> None:
        self.lab = lab
        self.world = World(lab, document())
        self.violations: list[str] = []

    def check(self, holds: bool, text: str) -> None:
        """Note `text` as a broken promise unless it holds."""
        if not holds:
            self.violations.append(text)

    async def apply(self, wanted: Document, *, check: bool = True) -> CtlResult:
        """`platform apply`, to its end."""
        with tempfile.NamedTemporaryFile("w", prefix="platform-", suffix=".json") as file:
            print(json.dumps(wanted), file=file, flush=True)
            return await self.world.ctl("platform", "apply", file.name, check=check)

    async def call(self, count: int, key: str = WEB) -> float:
        """Scale a network without the time that odysseyctl takes to start; returns the seconds. Raises WorldError."""
        platform, network = key.split("/")
        system = {"platform": platform, "Network": {"name": network, "count": count}}
        request = {"SYSServiceID": "scaleNetwork", "id": f"accept-{secrets.token_hex(4)}", "data": [{"System": system}]}
        async with Client() as client:
            await client.connect(Endpoint.parse(f"unix:{self.lab.settings.unix_socket}"))
            begun = time.monotonic()
            answer = await client.call("service.call", request, timeout=CTL_TIMEOUT)
            if answer["state"] != "done":
                raise WorldError(f"scaling {key} to {count} ended as {answer['state']}: {answer.get('error')}")
            return time.monotonic() - begun

    async def get(self, address: str = SERVICE) -> float:
        """One request from the border; returns its seconds. Raises WorldError unless it gets 200."""
        begun = time.monotonic()
        try:
            answer = await http.get(self.lab.netns("edge"), address, PORT, "/healthz", timeout=PATIENCE)
        except http.WebError as error:
            raise WorldError(str(error)) from error
        if answer.status != 200:
            raise WorldError(f"{address} answered {answer.status}: {answer.body!r}")
        return time.monotonic() - begun

    async def rests(self, admitted: int) -> None:
        """Wait until so many web nodes are admitted, and none comes or goes. Raises WorldError."""
        await self.reaches(admitted, LIMIT)
        await self.reaches(0, LIMIT, phase="draining")
        await self.world.settled()

    async def wake(self) -> float:
        """Wait until web sleeps; returns the seconds of the first request after that. Raises WorldError."""
        await self.rests(0)
        return await self.get()

    async def count(self, phase: str = "admitted") -> int:
        """How many web nodes are in a phase."""
        return len(await self.world.nodes("web", phase))

    async def reaches(self, least: int, seconds: float, *, most: int | None = None, phase: str = "admitted") -> float:
        """Wait for `least` web nodes (or up to `most`) in a phase; returns how long that took. Raises WorldError."""
        begun, found = time.monotonic(), 0

        async def look() -> bool:
            nonlocal found
            found = await self.count(phase)
            return least <= found <= (least if most is None else most)

        await until(look, seconds, lambda: f"{found} nodes of {WEB} are {phase}, expected {least}")
        return time.monotonic() - begun

    async def counts(self, seconds: float) -> set[int]:
        """Every number of admitted web nodes that is seen for so long."""
        end, seen = time.monotonic() + seconds, {await self.count()}
        while time.monotonic() < end:
            seen.add(await self.count())
            await asyncio.sleep(POLL)
        return seen

    @asynccontextmanager
    async def load(self, percent: float, *, keep: int = 0) -> AsyncIterator[Load]:
        """Requests from the border, whatever becomes of those before; one that fails is a broken promise.

        Each has a new connection, or one of `keep`. Change the load with `await load.phase(NAME, rate(PERCENT))`.
        """
        edge, urls = self.lab.netns("edge"), [f"http://{SERVICE}:{PORT}/work"]
        load = Load(edge, urls, rate=rate(percent), timeout=PATIENCE, fields=["node"], keep=keep, timed=True)
        async with load:
            await load.reaches("start", 1, PATIENCE)
            yield load
            self.violations += [f"lost: {text}" for text in (await load.finish()).failures[:5]]


class Scaling(Scenario):
    """Base: `platform()` is applied, and its standby nodes are there."""

    def platform(self) -> Document:
        """What is applied first."""
        return document()

    async def run(self, lab: Lab, options: Options, note: Note) -> Report:
        balanced = Balanced(lab)
        await balanced.world.settled()
        await balanced.apply(self.platform())
        await balanced.world.settled()
        measured = await self.scale(balanced, note)
        return Report(measured, tuple(balanced.violations))

    @abstractmethod
    async def scale(self, balanced: Balanced, note: Note) -> Mapping[str, Any]:
        """Carry the scenario out; returns what was measured."""

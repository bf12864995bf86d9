# SPDX-License-Identifier: AGPL-3.0-or-later
"""Odyssey's side: the application behind a service address, and in the shop behind HAProxy."""

from __future__ import annotations

import json
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager

from lab import Lab
from lab.demo.load import Load
from lab.demo.world import World
from tests.accept import scaling, shop
from tests.accept.scaling import PATIENCE, Balanced, rate
from tests.accept.shop import Document
from tests.bench.scaling.subjects import MOST, TARGET, Shape, Subject

STANDBY = 2


def balanced_platform(shape: Shape, standby: int = STANDBY) -> Document:
    """`balanced` with the benchmark's rule."""
    threshold = {"metric": "cpuPercent", "target": TARGET, "downAfter": shape.down_after}
    return scaling.document(scale={"min": 1, "max": MOST, "standby": standby}, thresholds=[threshold])


def shop_platform(shape: Shape) -> Document:
    """The shop, whose application has the same rule and limits."""
    found: Document = json.loads(shop.DOCUMENT.read_text(encoding="utf-8"))
    web = balanced_platform(shape)["networks"]["web"]
    found["networks"]["app"] |= {name: web[name] for name in ("scale", "thresholds", "resources")}
    return found


class Odyssey(Subject):
    """One of these platforms, applied: its `network` answers at `address`."""

    def __init__(self, lab: Lab, platform: Document, network: str, address: str) -> None:
        super().__init__(lab)
        self._world = World(lab, platform)
        self._network = network
        self._address = address

    def load(self, percent: float) -> Load:
        urls = [f"http://{self._address}/work"]
        return Load(self.lab.netns("edge"), urls, rate=rate(percent), timeout=PATIENCE, fields=["node"], timed=True)

    async def scale(self, count: int) -> None:
        await Balanced(self.lab).call(count, self._key)

    async def rest(self) -> None:
        await self.scale(1)
        await self._world.settled()

    @asynccontextmanager
    async def automatic(self, rise: float, luck: float) -> AsyncIterator[None]:
        await self._world.ctl("network", "scale", self._key, "--auto")
        yield

    async def serving(self) -> int:
        return len(await self._world.nodes(self._network, "admitted"))

    @property
    def _key(self) -> str:
        return f"{self._world.platform}/{self._network}"

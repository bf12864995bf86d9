# SPDX-License-Identifier: AGPL-3.0-or-later
"""The page of a lab, with a browser beside it."""

from __future__ import annotations

import asyncio
import contextlib
import re
import socket
import time
from collections.abc import AsyncIterator, Awaitable, Mapping
from dataclasses import dataclass, field
from typing import Any

from playwright.async_api import Browser

from lab.bootstrap import pki_directory
from lab.demo import netns
from lab.settings import MANAGEMENT_ADDRESS, METRICS_PORTS
from tests.accept.shop import Shop
from tests.monitoring import http, management
from tests.page.browser import Tab

_SINK = """
import socket
for connection, _ in iter(socket.create_server(("", 9000)).accept, None):
    while connection.recv(65536): pass
    connection.close()
"""
_PORTS = {"ports": [{"protocol": "tcp", "port": 9000}]}
_NETWORK = {
    "image": "shop-app:1", "entrypoint": ["python3", "-c", _SINK], "stopGrace": 0,
    "health": {"type": "command", "command": ["python3", "-c", ""], "interval": 2},
}  # fmt: skip
BLOG: Mapping[str, Any] = {
    "platform": "blog",
    "networks": {
        "upload": {**_NETWORK, "subnet": "10.77.1.0/24", "exposedTo": {"edge": _PORTS}, "dependsOn": {"idle": _PORTS}},
        "idle": {**_NETWORK, "subnet": "10.77.2.0/24"},
    },
}
"""A second platform: `upload` takes whatever is sent to it, and nobody sends anything to `idle`."""


@dataclass
class Visit:
    """Only where it is `timed` does it count as a broken promise that something took long."""

    shop: Shop
    browser: Browser
    timed: bool = True
    measured: dict[str, Any] = field(default_factory=dict)
    errors: list[str] = field(default_factory=list)

    async def link(self, *options: str) -> str:
        """What `odysseyctl web` prints."""
        return (await self.shop.world.ctl("web", *options)).out.strip()

    async def open(self, link: str | None = None, **options: Any) -> Tab:
        """Sign a browser in, and wait for the picture."""
        tab = await Tab.open(self.browser, link or await self.link(), **options)
        self.errors += tab.errors
        tab.errors = self.errors
        await tab.shows("#tiers", "shop/app")
        return tab

    async def within(self, seconds: float, what: str, work: Awaitable[object]) -> None:
        """Measure how long something takes."""
        begun = time.monotonic()
        await work
        took = self.measured[what] = round(time.monotonic() - begun, 2)
        self.shop.check(took <= seconds or not self.timed, f"{what} took {took} s, not {seconds:g}")

    async def readings(self) -> float:
        """How often the controller has read a switch for the page, by its metrics."""
        lab = self.shop.lab
        url = f"https://{MANAGEMENT_ADDRESS}:{METRICS_PORTS['controller']}/metrics"
        _, text = await http(url, pki=pki_directory(lab.settings, "prometheus"), inside=management(lab))
        return float(re.findall(r'odyssey_switch_readings_total\{entries="traffic"\} (\S+)', text)[0])

    @contextlib.asynccontextmanager
    async def uploading(self, bits: float) -> AsyncIterator[None]:
        """Send so many bits a second from the border's client to `blog/upload`."""
        address = (await self.shop.world.ask("node.show", {"node": "blog-upload-1"}))["address"]
        loop, part = asyncio.get_running_loop(), bytes(int(bits / 8 / 50))

        async def send(opened: socket.socket) -> None:
            due = time.monotonic()
            while True:
                await loop.sock_sendall(opened, part)
                await asyncio.sleep((due := due + 1 / 50) - time.monotonic())

        with netns.open_socket(self.shop.lab.netns("edge"), socket.AF_INET, socket.SOCK_STREAM) as opened:
            await loop.sock_connect(opened, (address, 9000))
            sending = asyncio.create_task(send(opened))
            try:
                yield
            finally:
                sending.cancel()

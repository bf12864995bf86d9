# SPDX-License-Identifier: AGPL-3.0-or-later
"""What is known of the hypervisor's interfaces and domains: looked up once for all machines."""

from __future__ import annotations

import asyncio
import contextlib
import logging
import math
import time
from collections.abc import Mapping

from agents.facts import HostNic
from agents.libvirt import taps
from agents.libvirt.domain import Identity
from agents.libvirt.programs import MachineError
from agents.libvirt.virsh import Virsh

INTERVAL = 1.0  # seconds between two looks, while there is a machine
NOTICE_PAUSE = 0.02  # seconds between two looks at the interfaces, however many notices come
STALE = 5.0  # seconds without an answer of libvirtd, after which nothing is known

_log = logging.getLogger(__name__)


class Sight:
    """Each event in `listeners` is set after each look."""

    def __init__(self, virsh: Virsh) -> None:
        self.nics: Mapping[str, HostNic] = {}
        self.listeners: set[asyncio.Event] = set()
        self._virsh = virsh
        self._sent: Mapping[str, int] = {}
        self._active: Mapping[str, str] = {}
        self._asked = self._answered = -math.inf
        self._failure = ""

    def state(self, who: Identity, since: float = -math.inf) -> str:
        """`running`, `paused` or `off`; `unknown` also if libvirtd was not asked after the monotonic time `since`."""
        if self._failure or self._asked <= since or time.monotonic() - self._answered > STALE:
            return "unknown"
        return self._active.get(who.uuid, "off")

    @property
    def failure(self) -> str:
        """Why nothing is known."""
        return self._failure or "libvirtd has not answered yet"

    def sent(self, who: Identity) -> int:
        """The frames that a machine has sent towards the fabric since its start."""
        return sum(count for name, count in self._sent.items() if name.startswith(who.taps))

    async def look_at_nics(self) -> None:
        """Raises MachineError."""
        self.nics, self._sent = await taps.look()

    async def follow_nics(self) -> None:
        """Run it as a task."""
        news = asyncio.Event()
        with taps.notices(news.set):
            while True:
                news.clear()
                if self.listeners:
                    try:
                        await self.look_at_nics()
                    except MachineError as error:
                        _log.warning("machines are not told of their cables: %s", error)
                    self._tell()
                await asyncio.sleep(NOTICE_PAUSE)
                with contextlib.suppress(TimeoutError):
                    async with asyncio.timeout(INTERVAL):
                        await news.wait()

    async def follow_domains(self) -> None:
        """Run it as a task."""
        while True:
            if self.listeners:
                asked = time.monotonic()
                try:
                    self._active = await self._virsh.active()
                    self._asked, self._answered, self._failure = asked, time.monotonic(), ""
                except MachineError as error:
                    if str(error) != self._failure:
                        _log.warning("nothing is known of the machines: %s", error)
                    self._failure = str(error)
                self._tell()
            await asyncio.sleep(INTERVAL)

    def _tell(self) -> None:
        for listener in self.listeners:
            listener.set()

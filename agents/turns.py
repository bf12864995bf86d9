# SPDX-License-Identifier: AGPL-3.0-or-later
"""Bounds on work that waits for programs in nodes.

A platform chooses how long its checks and commands may take, up to an hour. With a plain semaphore a few of its nodes
that hang would keep all other platforms of the host waiting.
"""

from __future__ import annotations

import asyncio
import contextlib
from collections.abc import AsyncIterator

SHORT_SECONDS = 1.0
"""After which a command is taken to wait, and not to load the host."""
LONG_SECONDS = 10.0
"""The same for a node that is started or brought back."""


class Turns:
    """Lets `count` work at once; who takes longer than is usual goes on, and counts no more."""

    def __init__(self, count: int, *, long: bool = False) -> None:
        self._free = asyncio.Semaphore(count)
        self._seconds = LONG_SECONDS if long else SHORT_SECONDS

    @contextlib.asynccontextmanager
    async def take(self) -> AsyncIterator[None]:
        """Wait for a turn."""
        await self._free.acquire()
        with contextlib.ExitStack() as turn:  # it gives back once, whoever closes it first
            turn.callback(self._free.release)
            turn.callback(asyncio.get_running_loop().call_later(self._seconds, turn.close).cancel)
            yield

# SPDX-License-Identifier: AGPL-3.0-or-later
"""A node shall start, and another transaction still holds its name on this host."""

from __future__ import annotations

import asyncio
import contextlib
import logging
from collections.abc import Awaitable, Callable
from typing import TypeVar

from agents.driver import HostDriver, NodeFacts, NodeHeld
from agents.table import NodeTable

T = TypeVar("T")
NAME_POLL = 0.1

_log = logging.getLogger(__name__)


async def when_free(
    driver: HostDriver, table: NodeTable, name: str, seconds: float, start: Callable[[], Awaitable[T]]
) -> T:
    """Call `start` under the node's lock, once an aborted transaction has let go of the name. Raises NodeHeld.

    One that was lost with the journal never does. odysseyd has given the name away, so after `seconds` what is left
    of the old node goes, unless it runs. Its volumes stay.
    """
    loop = asyncio.get_running_loop()
    end = loop.time() + seconds
    while loop.time() < end:
        with contextlib.suppress(NodeHeld):
            async with table.locked(name):
                return await start()
        await asyncio.sleep(NAME_POLL)
    async with table.locked(name):
        if table.committed(name) is None and (await driver.nodes()).get(name, NodeFacts()).state != "running":
            await driver.stop(name, None)
            _log.warning("node %s was left by another transaction, and did not run; removed it, but no volume", name)
        return await start()

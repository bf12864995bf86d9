# SPDX-License-Identifier: AGPL-3.0-or-later
"""What the operators of a MongoDB do to it."""

from __future__ import annotations

import contextlib

from lab.databases import Servers
from odyssey.state.shared.database import Entry
from odyssey.state.shared.mongodb import MongoDB
from tests.waiting import PATIENCE


async def test_snapshots_are_replaced_and_read_where_table_scans_are_forbidden(mongodb: Servers) -> None:
    """Else the log grows, and no odysseyd starts after the first snapshot (prisma 12793)."""
    async with contextlib.AsyncExitStack() as stack:
        stack.push_async_callback((database := MongoDB(mongodb.fresh(), lambda: None, PATIENCE)).close)
        await database._client.admin.command("setParameter", notablescan=True)
        stack.push_async_callback(lambda: database._client.admin.command("setParameter", notablescan=False))
        await database.create()
        assert await database.load() is None
        for entry in (Entry(1, "a", "", "{}"), Entry(2, "b", "a", "{}")):
            assert await database.append(entry)
            await database.save(entry.position, b"state", entry.n)
            assert await database.load() == (entry.position, b"state")
            assert await database.entries(0, 9) == [entry]

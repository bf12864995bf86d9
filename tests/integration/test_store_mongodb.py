# SPDX-License-Identifier: AGPL-3.0-or-later
"""What the operators of a MongoDB do to it."""

from __future__ import annotations

import contextlib
from unittest import mock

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


async def test_a_server_of_the_url_that_is_gone_is_told_but_not_another_name_of_a_member(mongodb: Servers) -> None:
    """When all members were replaced, nothing else shows it before the next start (mongo-ruby-driver 560)."""
    url = mongodb.fresh().replace("//127.0.0.1:", "//127.0.0.1:1,localhost:") + "&w=majority&connectTimeoutMS=60000"
    async with contextlib.AsyncExitStack() as stack:
        stack.push_async_callback((database := MongoDB(url, lambda: None, PATIENCE)).close)
        with mock.patch("odyssey.state.shared.mongodb._KNOCK_SECONDS", PATIENCE):
            assert "url names 127.0.0.1:1, where no member answers" in (await database.risks())[-1]

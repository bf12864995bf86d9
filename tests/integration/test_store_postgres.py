# SPDX-License-Identifier: AGPL-3.0-or-later
"""What befalls a PostgreSQL in operation."""

from __future__ import annotations

from collections.abc import AsyncIterator

import pytest

from lab.databases import PostgreSQL
from odyssey.state.shared.database import AwayError, Entry, Position
from odyssey.state.shared.postgres import Postgres
from tests.waiting import PATIENCE


@pytest.fixture
async def database(postgresql: PostgreSQL) -> AsyncIterator[Postgres]:
    made = Postgres(postgresql.fresh(), lambda: None, PATIENCE)
    await made.create()
    yield made
    await made.close()


async def test_a_lost_key_is_told_with_its_cure_and_not_blamed_on_the_leader(database: Postgres) -> None:
    """A restore can leave tables so (synapse 14470). A standby whose probe passes takes over."""
    await database._quick.run("ALTER TABLE odyssey_entry DROP CONSTRAINT odyssey_entry_pkey")
    with pytest.raises(AwayError, match=r"ADD PRIMARY KEY \(n\)"):
        await database.probe()
    await database._quick.run("ALTER TABLE odyssey_entry ADD PRIMARY KEY (n)")
    await database.probe()
    assert await database.head() == Position(0, "")
    assert await database.append(Entry(1, "a", "", "{}"))

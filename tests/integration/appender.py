# SPDX-License-Identifier: AGPL-3.0-or-later
"""A process that appends to the empty log of a URL without a pause, for a test to freeze."""

from __future__ import annotations

import asyncio
import sys

from odyssey.state.opening import make_database
from odyssey.state.shared.database import Entry, Position
from odyssey.state.shared.replica import EMPTY
from tests.waiting import PATIENCE


async def append(url: str) -> None:
    """Go on until the database goes, or another has written."""
    database, entry = make_database(url, None, PATIENCE), Entry.after(Position(), EMPTY)
    while await database.append(entry):
        entry = Entry.after(entry.position, EMPTY)


if __name__ == "__main__":
    asyncio.run(append(sys.argv[1]))

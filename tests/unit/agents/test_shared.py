# SPDX-License-Identifier: AGPL-3.0-or-later
"""Reads that callers share."""

from __future__ import annotations

import asyncio

from agents.shared import SharedReads


class Source:
    """Each read returns its number, once it may end."""

    def __init__(self) -> None:
        self.reads = 0
        self.begun, self.may_end = asyncio.Event(), asyncio.Event()

    async def read(self) -> int:
        self.reads = number = self.reads + 1
        self.begun.set()
        await self.may_end.wait()
        return number


async def test_who_asks_during_a_read_shares_the_next_one() -> None:
    shared, source = SharedReads(), Source()
    early = asyncio.gather(*(shared.get("a", source.read) for _ in range(2)))
    await source.begun.wait()
    late = asyncio.gather(*(shared.get("a", source.read) for _ in range(3)))
    source.may_end.set()
    assert (await early, await late) == ([1, 1], [2, 2, 2])


async def test_a_cancelled_caller_takes_no_other_one_with_it() -> None:
    shared, source = SharedReads(), Source()
    first, second = (asyncio.create_task(shared.get("a", source.read)) for _ in range(2))
    await source.begun.wait()
    first.cancel()
    source.may_end.set()
    assert await second == 2


async def test_a_failure_is_shared_by_those_of_one_key() -> None:
    async def fail() -> None:
        raise OSError("no answer")

    shared = SharedReads()
    first, second, other = await asyncio.gather(*(shared.get(key, fail) for key in "aab"), return_exceptions=True)
    assert isinstance(first, OSError) and first is second and first is not other

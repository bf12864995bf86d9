# SPDX-License-Identifier: AGPL-3.0-or-later
"""Durable commits through the store, beside the least that each database can do: one durable insert."""

from __future__ import annotations

import asyncio
import random
import sqlite3
import time
from collections.abc import AsyncIterator, Awaitable, Callable, Sequence
from contextlib import AsyncExitStack, asynccontextmanager, closing
from dataclasses import dataclass
from functools import partial
from pathlib import Path
from typing import Any

import psycopg
import pymongo

from odyssey.config import Config, StoreSettings
from odyssey.state.audit import account
from odyssey.state.decisions import utc_now
from odyssey.state.opening import make_store
from odyssey.state.store import Holder, Set, Store
from rdmp.events import NewEvent
from tests.bench.rdmp.support import spread

WRITERS = 32
TURNS = 3
"""The subjects take turns, so that a slow moment of the machine meets all of them."""
TEXT = random.Random(0).randbytes(500).hex()
BARE, PLAIN, AUDITED = "bare insert", "commit", "commit with audit record"

Write = Callable[[int], Awaitable[object]]
"""One durable write of the writer with this number."""


@dataclass(frozen=True, slots=True)
class Speed:
    """Latency with one writer; writes a second with one, and with `WRITERS`."""

    p50_ms: float
    p99_ms: float
    alone: float
    together: float


@asynccontextmanager
async def leading(folder: Path, url: str | None) -> AsyncIterator[Store]:
    """A store as odysseyd opens it, with its lease; SQLite without a `url`."""
    store = make_store(Config(cluster="lab", state_dir=folder, pki_dir=folder, store=StoreSettings(url)))
    await store.open()
    try:
        await store.acquire(Holder("bench"))
        yield store
    finally:
        await store.close()


async def measure(folder: Path, url: str | None, seconds: float) -> dict[str, Speed]:
    """Each subject writes for so many seconds alone, and as long with `WRITERS`."""
    async with leading(folder, url) as store, AsyncExitStack() as stack:
        revisions = [0] * WRITERS

        async def commit(writer: int, *, audited: bool = False) -> None:
            guard = Set(f"bench/{writer}", {"text": TEXT}, expect=revisions[writer])
            event = NewEvent("tx.decided", {"tx": f"bench-{writer}.1", "state": "committed"}, utc_now())
            records = [account("operator/bench", "scaleNetwork", on="shop/app")] if audited else []
            revisions[writer] = (await store.commit(guard, [event, *records])).revision

        bare = await _bare(stack, folder, url)
        subjects: dict[str, Write] = {BARE: bare, PLAIN: commit, AUDITED: partial(commit, audited=True)}
        times: dict[tuple[str, int], list[float]] = {(name, count): [] for name in subjects for count in (1, WRITERS)}
        spent = dict.fromkeys(times, 0.0)
        await asyncio.gather(*(write(writer) for write in (bare, commit) for writer in range(WRITERS)))  # connects
        for name, count in [*times] * TURNS:
            begun = time.perf_counter()
            end = begun + seconds / TURNS
            for found in await asyncio.gather(*(_write(subjects[name], writer, end) for writer in range(count))):
                times[name, count] += found
            spent[name, count] += time.perf_counter() - begun
    rates = {key: round(len(times[key]) / spent[key]) for key in times}
    alone = {name: spread(times[name, 1]) for name in subjects}
    return {name: Speed(ms["p50_ms"], ms["p99_ms"], rates[name, 1], rates[name, WRITERS]) for name, ms in alone.items()}


async def _write(write: Write, writer: int, end: float) -> Sequence[float]:
    times = []
    while (begun := time.perf_counter()) < end:
        await write(writer)
        times.append(time.perf_counter() - begun)
    return times


async def _bare(stack: AsyncExitStack, folder: Path, url: str | None) -> Write:
    """The same driver and durability as the store has, and a connection for each writer where there is a server."""
    if url is None:
        file = stack.enter_context(closing(sqlite3.connect(folder / "bare.db", isolation_level=None)))
        file.executescript("PRAGMA journal_mode = WAL; PRAGMA synchronous = FULL; CREATE TABLE bare (body text)")

        async def insert(_: int) -> None:
            file.execute("INSERT INTO bare VALUES (?)", (TEXT,))

        return insert
    if url.startswith("mongodb"):
        client = await stack.enter_async_context(pymongo.AsyncMongoClient[Any](url, w="majority", journal=True))
        collection = client.get_default_database().bare
        return lambda _: collection.insert_one({"body": TEXT})
    connect = partial(psycopg.AsyncConnection.connect, url, autocommit=True, target_session_attrs="read-write")
    connections = [await stack.enter_async_context(await connect()) for _ in range(WRITERS)]
    await connections[0].execute("CREATE TABLE bare (body text)")
    return lambda writer: connections[writer].execute("INSERT INTO bare VALUES (%s)", (TEXT,))

# SPDX-License-Identifier: AGPL-3.0-or-later
"""The embedded store: one SQLite file in WAL mode, the leader lease a file lock."""

from __future__ import annotations

import fcntl
import json
import os
import sqlite3
import uuid
from collections.abc import Callable, Sequence
from pathlib import Path
from typing import TypeVar

from odyssey.state.store import (
    Conflict,
    Document,
    LeaseHeldError,
    Set,
    Store,
    StoreError,
    StoreUnusableError,
    Written,
)
from rdmp.events import Event, NewEvent
from rdmp.groupcommit import GroupCommit, damage

T = TypeVar("T")
SCHEMA_VERSION = 1
_SCHEMA = """
CREATE TABLE IF NOT EXISTS meta (name TEXT PRIMARY KEY, value TEXT NOT NULL) WITHOUT ROWID;
CREATE TABLE IF NOT EXISTS document (
    key TEXT PRIMARY KEY, revision INTEGER NOT NULL, value TEXT NOT NULL) WITHOUT ROWID;
CREATE TABLE IF NOT EXISTS event (
    idx INTEGER PRIMARY KEY AUTOINCREMENT, time TEXT NOT NULL, topic TEXT NOT NULL, data TEXT NOT NULL, publisher TEXT);
CREATE INDEX IF NOT EXISTS scaling_event ON event (idx) WHERE topic GLOB 'scaling.*';
"""
_COMPACT = """
DELETE FROM event WHERE idx IN (
    SELECT idx FROM event WHERE topic GLOB 'scaling.*' AND idx NOT IN (
        SELECT MAX(idx) FROM event WHERE topic GLOB 'scaling.*' GROUP BY topic, publisher,
            (SELECT group_concat(key) FROM (SELECT key FROM json_each(data, '$.metrics') ORDER BY key)))
    ORDER BY idx DESC LIMIT -1 OFFSET ?)
"""
_FORWARDS = "SELECT idx, time, topic, data, publisher FROM event WHERE idx > ? ORDER BY idx LIMIT ?"
_BACKWARDS = "SELECT idx, time, topic, data, publisher FROM event WHERE idx < ? ORDER BY idx DESC LIMIT ?"
_encode = json.JSONEncoder(ensure_ascii=False, separators=(",", ":"), allow_nan=False).encode


class SqliteStore(Store):
    """`directory/odyssey.db` and `directory/lease.lock`; for one orchestrator on one machine."""

    def __init__(self, directory: Path) -> None:
        self._directory = directory
        self._path = directory / "odyssey.db"
        self._database = GroupCommit(self._path, _SCHEMA)
        self._incarnation = ""
        self._lock: int | None = None

    async def open(self) -> None:
        self._directory.mkdir(parents=True, exist_ok=True, mode=0o700)
        try:
            await self._database.open()
        except (sqlite3.Error, OSError) as error:
            raise self._failed(error) from error
        self._incarnation = await self._run(_prepare)

    async def _run(self, work: Callable[[sqlite3.Connection], T], *, durable: bool = True) -> T:
        """Do `work` in the database. Raises StoreError, besides what `work` raises."""
        try:
            return await self._database.run(work, durable=durable)
        except (sqlite3.Error, json.JSONDecodeError) as error:
            raise self._failed(error) from error

    def _failed(self, error: Exception) -> StoreError:
        if (damaged := str(error) if isinstance(error, json.JSONDecodeError) else damage(error)) is not None:
            return StoreUnusableError(
                f"{self._path} is damaged: {damaged}; repair it, for example with `.recover` of sqlite3; "
                "do not delete it: it holds all that was decided"
            )
        return StoreError(f"{self._path}: cannot be used: {error}; see that its disk works and has room")

    async def close(self) -> None:
        await self._database.close()
        if self._lock is not None:
            os.close(self._lock)
            self._lock = None

    @property
    def incarnation(self) -> str:
        return self._incarnation

    @property
    def syncs(self) -> int:
        """How many commits have waited for the disk."""
        return self._database.syncs

    async def get(self, key: str) -> Document | None:
        return await self._run(lambda connection: _get(connection, key), durable=False)

    async def list(self, prefix: str) -> Sequence[Document]:
        return await self._run(lambda connection: _list(connection, prefix), durable=False)

    async def commit(
        self, guard: Set | None, then: Sequence[Set | NewEvent] = (), *, durable: bool = True
    ) -> Written:
        return await self._run(lambda connection: _commit(connection, guard, then), durable=durable)

    async def read(self, after: int, limit: int) -> Sequence[Event]:
        return await self._run(lambda connection: _read(connection, _FORWARDS, after, limit), durable=False)

    async def read_back(self, before: int, limit: int) -> Sequence[Event]:
        return await self._run(lambda connection: _read(connection, _BACKWARDS, before, limit), durable=False)

    async def compact(self, kept: int) -> int:
        return await self._run(lambda connection: connection.execute(_COMPACT, (kept,)).rowcount, durable=False)

    async def last_event(self) -> int:
        return await self._run(_last_event, durable=False)

    async def trim(self, kept: int, before: str, *, limit: int = 5000) -> int:
        return await self._run(lambda connection: _trim(connection, kept, before, limit), durable=False)

    async def acquire(self, holder: str) -> int:
        path = self._directory / "lease.lock"
        self._lock = os.open(path, os.O_RDWR | os.O_CREAT | os.O_CLOEXEC, 0o600)
        try:
            fcntl.flock(self._lock, fcntl.LOCK_EX | fcntl.LOCK_NB)
        except BlockingIOError as error:
            raise LeaseHeldError(
                f"{path}: another odysseyd leads on this store; stop it first, or give this one another state_dir"
            ) from error
        return await self._run(lambda connection: _raise_epoch(connection, holder))


def _prepare(connection: sqlite3.Connection) -> str:
    if "publisher" not in (row[1] for row in connection.execute("PRAGMA table_info(event)")):
        # A store of the version before; that version can still use it, for the column may be left out.
        connection.execute("ALTER TABLE event ADD COLUMN publisher TEXT")
    found = dict(connection.execute("SELECT name, value FROM meta"))
    if "schema" not in found:
        found = {"schema": str(SCHEMA_VERSION), "incarnation": uuid.uuid4().hex, "epoch": "0"}
        connection.executemany("INSERT INTO meta VALUES (?, ?)", list(found.items()))
    if int(found["schema"]) > SCHEMA_VERSION:
        raise StoreUnusableError(
            f"the store has schema version {found['schema']}, this odysseyd knows {SCHEMA_VERSION}; "
            "start a newer odysseyd, or restore the backup made before the upgrade"
        )
    return str(found["incarnation"])


def _raise_epoch(connection: sqlite3.Connection, holder: str) -> int:
    (text,) = connection.execute("SELECT value FROM meta WHERE name = 'epoch'").fetchone()
    epoch = int(text) + 1
    connection.execute("UPDATE meta SET value = ? WHERE name = 'epoch'", (str(epoch),))
    connection.execute("INSERT OR REPLACE INTO meta VALUES ('leader', ?)", (holder,))
    return epoch


def _get(connection: sqlite3.Connection, key: str) -> Document | None:
    row = connection.execute("SELECT revision, value FROM document WHERE key = ?", (key,)).fetchone()
    return Document(key, row[0], json.loads(row[1])) if row else None


def _list(connection: sqlite3.Connection, prefix: str) -> list[Document]:
    rows = connection.execute(
        "SELECT key, revision, value FROM document WHERE key >= ? AND key < ? ORDER BY key",
        (prefix, prefix + "\U0010ffff"),
    )
    return [Document(key, revision, json.loads(value)) for key, revision, value in rows]


def _commit(connection: sqlite3.Connection, guard: Set | None, then: Sequence[Set | NewEvent]) -> Written:
    revision = _set(connection, guard) if guard is not None else 0
    events = []
    for step in then:
        if isinstance(step, Set):
            _set(connection, step)
        else:
            events.append(_append(connection, step))
    return Written(revision, tuple(events))


def _set(connection: sqlite3.Connection, step: Set) -> int:
    row = connection.execute("SELECT revision FROM document WHERE key = ?", (step.key,)).fetchone()
    revision = row[0] if row else 0
    if step.expect is not None and step.expect != revision:
        raise Conflict(step.key, step.expect, _get(connection, step.key))
    if step.value is None:
        connection.execute("DELETE FROM document WHERE key = ?", (step.key,))
        return 0
    connection.execute(
        "INSERT INTO document VALUES (?, ?, ?) ON CONFLICT (key) DO UPDATE SET revision = ?2, value = ?3",
        (step.key, revision + 1, _encode(step.value)),
    )
    return int(revision) + 1


def _append(connection: sqlite3.Connection, event: NewEvent) -> int:
    cursor = connection.execute(
        "INSERT INTO event (time, topic, data, publisher) VALUES (?, ?, ?, ?)",
        (event.time, event.topic, _encode(event.data), event.publisher),
    )
    return int(cursor.lastrowid or 0)


def _trim(connection: sqlite3.Connection, kept: int, before: str, limit: int) -> int:
    beyond = connection.execute("SELECT idx FROM event ORDER BY idx DESC LIMIT 1 OFFSET ?", (kept,)).fetchone()
    # Only a beginning is cut off, whatever the clock did.
    (young,) = connection.execute("SELECT MIN(idx) FROM event WHERE time >= ?", (before,)).fetchone()
    end = max(beyond[0] + 1 if beyond else 0, young if young is not None else _last_event(connection) + 1)
    query = "DELETE FROM event WHERE idx IN (SELECT idx FROM event WHERE idx < ? ORDER BY idx LIMIT ?)"
    return connection.execute(query, (end, limit)).rowcount


def _last_event(connection: sqlite3.Connection) -> int:
    row = connection.execute("SELECT seq FROM sqlite_sequence WHERE name = 'event'").fetchone()
    return int(row[0]) if row else 0


def _read(connection: sqlite3.Connection, query: str, start: int, limit: int) -> list[Event]:
    rows = connection.execute(query, (start, limit))
    return [Event(index, time, topic, json.loads(data), who) for index, time, topic, data, who in rows]

# SPDX-License-Identifier: AGPL-3.0-or-later
"""The abstract store: documents with revisions, compare-and-set, an append-only event log, a leader lease.

What every implementation must give is deliberately little, so that PostgreSQL and MongoDB can follow: one document is
compared and set atomically, and a set that was acknowledged as durable survives the machine. Everything above it
(decision log, folded state, outbox) is built so that it can be repeated after a crash.
"""

from __future__ import annotations

from abc import ABC, abstractmethod
from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from typing import Any

from rdmp.events import Event, NewEvent


class StoreError(Exception):
    """The store cannot serve: what failed, where, and what to do."""


class StoreUnusableError(StoreError):
    """It will serve no start of this program, however often one tries."""


class LeaseHeldError(StoreError):
    """Another orchestrator leads on this store."""


class Conflict(StoreError):
    """A compare-and-set lost: somebody else wrote the document first.

    `actual` is the document as it stands now (None: it does not exist).
    """

    def __init__(self, key: str, expected: int, actual: Document | None) -> None:
        found = f"revision {actual.revision}" if actual else "no document"
        super().__init__(f"{key}: expected revision {expected}, found {found}")
        self.actual = actual


@dataclass(frozen=True, slots=True)
class Document:
    """One stored document. `revision` starts at 1 and rises by one with every set."""

    key: str
    revision: int
    value: Mapping[str, Any]


@dataclass(frozen=True, slots=True)
class Set:
    """Set (value) or delete (None) one document.

    `expect` is the revision that must stand now: 0 means "does not exist", None means "whatever stands".
    """

    key: str
    value: Mapping[str, Any] | None
    expect: int | None = None


@dataclass(frozen=True, slots=True)
class Written:
    """What a commit wrote: the revision of the guard's document (0 where there is none) and the indexes of events."""

    revision: int
    events: tuple[int, ...]


class Store(ABC):
    """Documents, events and the lease. All methods may be called concurrently from one event loop."""

    @abstractmethod
    async def open(self) -> None:
        """Open or create the store and bring its schema version up to date. Raises StoreError."""

    @abstractmethod
    async def close(self) -> None:
        """Write what is queued and release the lease."""

    @property
    @abstractmethod
    def incarnation(self) -> str:
        """Identity of this history of the store; a store restored from a backup gets a new one."""

    @abstractmethod
    async def get(self, key: str) -> Document | None:
        """The document at `key`, or None."""

    @abstractmethod
    async def list(self, prefix: str) -> Sequence[Document]:
        """All documents whose key starts with `prefix`, ordered by key."""

    @abstractmethod
    async def commit(
        self, guard: Set | None, then: Sequence[Set | NewEvent] = (), *, durable: bool = True
    ) -> Written:
        """Apply `guard` and, if it holds, `then`; nothing of it if the guard raises Conflict.

        A store that can makes all of it one atomic step. One that cannot sets the guard first: it is the decision,
        and the rest is made up for by the fold at the next start, so `then` must be derivable from the guard's value.
        `durable` False may be lost at a power cut (never torn, never reordered before an earlier durable write),
        until a later write is durable: a store has one write-ahead log.
        """

    @abstractmethod
    async def read(self, after: int, limit: int) -> Sequence[Event]:
        """Events with an index above `after`, in order, at most `limit`."""

    @abstractmethod
    async def read_back(self, before: int, limit: int) -> Sequence[Event]:
        """Events with an index below `before`, newest first, at most `limit`."""

    @abstractmethod
    async def compact(self, kept: int) -> int:
        """Forget superseded scaling events, except for the newest `kept` of them; returns how many were forgotten.

        One is superseded by a later one of the same topic and publisher with the same metrics, or with none either.
        """

    @abstractmethod
    async def last_event(self) -> int:
        """The index of the newest event, 0 if there never was one."""

    @abstractmethod
    async def trim(self, kept: int, before: str, *, limit: int = 5000) -> int:
        """Forget events, oldest first: those beyond the newest `kept`, and those older than `before` (RFC 3339, UTC).

        At most `limit` at once, so that nobody waits long for it. Returns how many were forgotten; indexes stay used.
        """

    @abstractmethod
    async def acquire(self, holder: str) -> int:
        """Become the leader; returns the epoch, higher than that of every leader before. Raises LeaseHeldError."""

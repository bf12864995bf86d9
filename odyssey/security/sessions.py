# SPDX-License-Identifier: AGPL-3.0-or-later
"""Who is signed in: the documents `session/<id>`. A person's groups stand there, and in no certificate."""

from __future__ import annotations

import asyncio
import logging
import time
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass, replace
from typing import Any

import schemas
from odyssey.state.audit import account
from odyssey.state.store import Set, Step, Store, StoreError
from rdmp.rpc import RpcError
from rdmp.tls import Caller

PREFIX = "session/"
SESSIONS_PER_SUBJECT = 64
SWEEP_SECONDS = 60.0
_log = logging.getLogger(__name__)


@dataclass(frozen=True, slots=True)
class Session:
    """One sign-in; `schemas/session.schema.json` explains the fields."""

    id: str
    kind: str
    subject: str
    source: str
    address: str
    since: float
    until: float
    groups: tuple[str, ...] = ()
    read_only: bool = False

    def to_json(self) -> dict[str, Any]:
        """Its document."""
        return {
            "id": self.id, "kind": self.kind, "subject": self.subject, "source": self.source, "address": self.address,
            "from": self.since, "until": self.until, "groups": list(self.groups), "readOnly": self.read_only,
        }  # fmt: skip

    @classmethod
    def from_json(cls, one: Mapping[str, Any]) -> Session:
        """The inverse of `to_json`."""
        return cls(
            one["id"], one["kind"], one["subject"], one["source"], one["address"], one["from"], one["until"],
            tuple(one["groups"]), one["readOnly"],
        )  # fmt: skip


class Sessions:
    """The leader's sessions. Questions are answered from memory, so one expires also while the store is away."""

    def __init__(self, store: Store, clock: Callable[[], float] = time.time) -> None:
        """`clock` gives seconds since 1970."""
        self._store = store
        self._clock = clock
        self._known: dict[str, Session] = {}
        self._writing = asyncio.Lock()

    async def load(self) -> None:
        """Read them, before anybody is served. One that cannot be read admits nobody."""
        for document in await self._store.list(PREFIX):
            if faults := schemas.validate("session", document.value):
                _log.warning("%s does not count: %s", document.key, faults[0].message)
            else:
                self._known[document.value["id"]] = Session.from_json(document.value)

    def current(self) -> list[Session]:
        """Those that have not expired, oldest first."""
        return sorted((one for one in self._known.values() if self._clock() < one.until), key=lambda one: one.since)

    def find(self, kind: str, session_id: str) -> Session | None:
        """The session, if it is of that kind and has not expired."""
        found = self._known.get(session_id)
        return found if found is not None and found.kind == kind and self._clock() < found.until else None

    def check(self, caller: Caller) -> Caller:
        """For the hub's gate: a `user` counts only with the session of its certificate, whose groups it gets."""
        if caller.role != "user" or caller.certificate is None:
            return caller
        found = self.find("certificate", caller.certificate.serial)
        if found is None or found.subject != caller.subject:
            raise RpcError("session_ended", f"the session of {caller.subject} has ended; sign in again")
        return replace(caller, groups=found.groups)

    async def begin(self, session: Session) -> None:
        """Store a new session. Raises ValueError for a wrong one, RpcError for one too many, and StoreError."""
        schemas.check("session", session.to_json())
        await asyncio.shield(self._begin(session))  # a commit is written though its caller has gone: so is memory

    async def _begin(self, new: Session) -> None:
        async with self._writing:
            if sum(one.subject == new.subject for one in self.current()) >= SESSIONS_PER_SUBJECT:
                text = f"{new.subject} has {SESSIONS_PER_SUBJECT} sessions; `odysseyctl session end` ends some"
                raise RpcError("refused", text)
            record = account(new.subject, "session.begin", on=new.id, address=new.address, groups=new.groups)
            await self._store.commit(Set(PREFIX + new.id, new.to_json(), expect=0), [record])
            self._known[new.id] = new

    async def end(self, which: Callable[[Session], bool], by: str, more: Sequence[Step] = ()) -> list[Session]:
        """End sessions in the name of `by`, in one commit with `more`; returns them. Raises StoreError."""
        return await asyncio.shield(self._end(which, by, more))

    async def _end(self, which: Callable[[Session], bool], by: str, more: Sequence[Step]) -> list[Session]:
        async with self._writing:
            ended, steps = list(filter(which, self._known.values())), list(more)
            for one in ended:
                text = f"of {one.subject}{'' if self._clock() < one.until else ', expired'}"
                steps += [Set(PREFIX + one.id, None), account(by, "session.end", on=one.id, text=text)]
            if steps:
                await self._store.commit(None, steps)
            for one in ended:
                del self._known[one.id]
            return ended

    async def sweep(self, by: str) -> None:
        """Remove the documents of expired sessions, for ever."""
        while True:
            await asyncio.sleep(SWEEP_SECONDS)
            try:
                await self.end(lambda one: self._clock() >= one.until, by)
            except StoreError as error:
                _log.warning("expired sessions stay in the store for now: %s", error)

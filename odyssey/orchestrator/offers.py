# SPDX-License-Identifier: AGPL-3.0-or-later
"""Has hosts forget the value of a `secret set` that was never decided.

They get a value before its call begins. One that stayed would pass for the newest: in settling, and with an agent that
signs in to a registry. That the state lacks a version proves nothing, for the store may be an old copy. So each offer
is noted before, and only what was noted is taken back.
"""

from __future__ import annotations

import asyncio
import contextlib
from collections.abc import AsyncIterator, Iterable
from weakref import WeakValueDictionary

from odyssey.model.naming import secret_document
from odyssey.model.secrets import number
from odyssey.orchestrator.calls import concerns
from odyssey.orchestrator.engine import Engine
from odyssey.orchestrator.questions import Questions, each
from odyssey.state.store import Set, Store, StoreError
from odyssey.state.view import StateView
from rdmp.rpc import RpcError

PREFIX = "offer/"


class Offers:
    """The notes `offer/<secret>/<version>`, which are looked at every `interval` seconds."""

    def __init__(self, store: Store, view: StateView, questions: Questions, engine: Engine, interval: float) -> None:
        self._store = store
        self._view = view
        self._questions = questions
        self._engine = engine
        self._interval = interval
        self._open: list[tuple[str, str]] = []
        self._idle: set[str] = set()
        self._turns: WeakValueDictionary[str, asyncio.Lock] = WeakValueDictionary()

    @contextlib.asynccontextmanager
    async def making(self, secret: str, version: str, call: str, hosts: Iterable[str]) -> AsyncIterator[None]:
        """The block in which hosts get a version, and its call is made. Raises StoreError."""
        key = f"{PREFIX}{secret}/{version}"
        self._open.append((call, secret))
        self._idle.discard(key)
        refused = False
        try:
            async with self._turns.setdefault(key, asyncio.Lock()):
                before = await self._store.get(key)
                there = self._questions.agents().intersection(hosts)  # notes for others would pile up
                told = sorted({*there, *(before.value["hosts"] if before else ())})
                await self._store.commit(Set(key, {"hosts": told, "store": self._view.incarnation}))
            yield
        except RpcError as error:
            refused = error.code in ("refused", "busy")
            raise
        finally:
            self._open.remove((call, secret))
            if refused:
                self._idle.add(key)
                await self._look(key)

    def undecided(self) -> frozenset[str]:
        """The secrets that somebody is setting: any version that hosts have may be the one that is decided."""
        works = [one for one in self._engine.works if one.call.request.get("SYSServiceID") == "setSecret"]
        decided = {one.call.id for one in works if one.watches}
        calls = (*self._open, *((one.call.id, concerns(one.call.request)) for one in works))
        return frozenset(secret for call, secret in calls if call not in decided)

    async def run(self) -> None:
        """Loop until cancelled."""
        while True:
            await asyncio.sleep(self._interval)
            with contextlib.suppress(StoreError):  # that has an alarm of its own
                for note in await self._store.list(PREFIX):
                    if not self._engine.gathering(self._engine.seen()):  # who is missing may know the store to be old
                        await self._look(note.key)

    async def _look(self, key: str) -> None:
        secret, _, version = key.removeprefix(PREFIX).rpartition("/")
        async with self._turns.setdefault(key, asyncio.Lock()):
            if (note := await self._store.get(key)) is None or self._engine.halt.why():
                return
            hosts, known = note.value["hosts"], self._view.state().secrets.get(secret)
            if (known and known.number >= number(version)) or note.value["store"] != self._view.incarnation:
                hosts = []  # the couriers see to it, or settling has
            elif self._may_be_decided(secret):
                self._idle.discard(key)
            elif key in self._idle:
                hosts = await self._take_back(secret, version, hosts)
            else:  # not at the first look: the value or the call of one who has just left may be on its way
                self._idle.add(key)
            if not hosts:
                self._idle.discard(key)
                await self._store.commit(Set(key, None))
            elif hosts != note.value["hosts"]:
                await self._store.commit(Set(key, {**note.value, "hosts": hosts}))

    def _may_be_decided(self, secret: str) -> bool:
        open_ = any(secret_document(secret) in one.changes for one in self._view.unfinished())
        return open_ or secret in self.undecided()

    async def _take_back(self, secret: str, version: str, hosts: list[str]) -> list[str]:
        """Returns the hosts of the cluster that have to be asked again."""
        known = self._view.state().secrets.get(secret)

        async def forget(host: str) -> object:
            if known is not None and not known.removed:
                told = await self._questions.try_ask(host, "secrets", {})
                if told is None or known.version not in told["versions"].get(secret, ()):
                    return told  # it may have been decided after this store was copied, and be the only value
            return await self._questions.try_ask(host, "forget_secret", {"secret": secret, "versions": [version]})

        answers = await each(self._questions.agents().intersection(hosts), forget)
        inventory = self._view.state().inventory
        return [host for host in hosts if answers.get(host) is None and inventory and host in inventory.hosts]

# SPDX-License-Identifier: AGPL-3.0-or-later
"""odysseyd as its store sees it: it stands by, leads with some callers, and is started again when it has ended."""

from __future__ import annotations

import asyncio
import contextlib
from collections.abc import Coroutine
from typing import Any

from odyssey.config import StoreSettings
from odyssey.state.chain import Account
from odyssey.state.shared.database import AwayError
from odyssey.state.shared.log import Log
from odyssey.state.shared.store import SharedStore
from odyssey.state.store import Conflict, FencedError, Holder, LostError, Set, Step, StoreError
from rdmp.events import NewEvent
from tests.simulation.kernel import Violation
from tests.simulation.log.database import TIMEOUT, Server, Simulated, Way
from tests.simulation.log.history import COUNTER, DONE, History
from tests.simulation.log.loop import Loop

LEASE = 1.0
SETTINGS = StoreSettings(lease=LEASE, timeout=TIMEOUT)
_CALLERS = 3
_CALL_SECONDS = 0.4
_EVENTS_KEPT = 5


class Small(Log):
    """Writes snapshots and trims every few seconds."""

    SNAPSHOT_SIZE = 12_000


class Orchestrator(Way):
    """Each commit raises one counter by compare-and-set, and leaves a document, an event and an audit record."""

    store_type: type[SharedStore] = SharedStore
    log_type: type[Log] = Small
    database_type: type[Simulated] = Simulated

    def __init__(self, name: str, server: Server, history: History) -> None:
        super().__init__(server.kernel, name)
        self._server, self._history = server, history
        self._tasks: list[asyncio.Task[None]] = []
        self.calling = True
        self.leads = False

    def new_store(self) -> SharedStore:
        """One that is not open yet."""
        return self.store_type(self.database_type(self._server, self), SETTINGS, self.log_type)

    def start(self) -> None:
        """Begin a life."""
        self.kernel.note(f"{self.name} starts")
        self._loop = Loop(self)  # type: ignore[abstract]
        self.up, self._tasks, self.store = True, [], self.new_store()
        self.spawn(self._live())

    def spawn(self, work: Coroutine[Any, Any, None]) -> None:
        """Run something in this life; what it raises is a violation."""
        self._tasks.append(self._loop.create_task(work))
        self._tasks[-1].add_done_callback(lambda task: task.cancelled() or task.result())

    def kill(self, restart: bool = True) -> None:
        if self.up:
            self.kernel.note(f"{self.name} ends")
            self._history.ended(self.name)
            self.die()
            self.kernel.after(self.kernel.rng.uniform(0, 3 * LEASE), self.start)

    def die(self) -> None:
        super().die()
        self.leads = False
        self._loop.close()

    def stop(self) -> None:
        """End in good order."""

        async def close(tasks: list[asyncio.Task[None]]) -> None:
            for task in tasks:
                task.cancel()
            await self.store.close()
            self.later(0, self.kill)

        if self.up:
            self.spawn(close([*self._tasks]))

    async def _live(self) -> None:
        while True:
            with contextlib.suppress(AwayError):
                await self.store.open()
                break
            await asyncio.sleep(LEASE / 5)
        epoch = await self.store.follow(Holder(self.name))
        self._history.leads(self.name, epoch)
        self.leads = True
        for _ in range(_CALLERS):
            self.spawn(self._call(epoch))
        error = await self.store.failed()
        self.kernel.note(f"{self.name}: {error}")
        if "can write no more" in str(error):
            raise Violation(f"{self.name}: {error}")
        self._history.fenced(self.name, self._server.primary, lost=isinstance(error, LostError))
        self.later(0, self.kill)

    async def _call(self, epoch: int) -> None:
        while self.calling:
            counter = await self.store.get(COUNTER)
            self._history.seen(counter, self._server.replica)
            await asyncio.sleep(self.kernel.around(_CALL_SECONDS / 10))
            await self.commit(epoch, counter.revision if counter else 0)
            await asyncio.sleep(self.kernel.around(_CALL_SECONDS))
            if self.kernel.chance(0.1):
                with contextlib.suppress(StoreError):
                    await self.store.trim(_EVENTS_KEPT, "")

    async def commit(self, epoch: int, revision: int) -> None:
        """One commit, and what became of it."""
        history = self._history
        call = history.begin(self.name, epoch)
        steps: list[Step] = [Set(DONE + call, {}), NewEvent("t", {"call": call}, "now"), Account({"call": call})]
        try:
            await self.store.commit(Set(COUNTER, {"call": call}, expect=revision), steps)
        except FencedError:
            return
        except StoreError as error:
            history.refused.add(call)
            history.seen(error.actual if isinstance(error, Conflict) else None, self._server.replica)
        else:
            history.written(call, self._server.replica)

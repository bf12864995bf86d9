# SPDX-License-Identifier: AGPL-3.0-or-later
"""One update of several switches, and what can be done for it before it is decided."""

from __future__ import annotations

import asyncio
import logging
from collections.abc import Awaitable, Callable, Iterable, Mapping, Sequence
from dataclasses import dataclass, replace
from functools import partial

from controller.compile.compiler import Compilation
from controller.compile.room import with_room
from controller.entries.changes import Change
from controller.entries.flows import TableSet
from controller.entries.parts import Parts, aligned
from controller.entries.rounds import Round, rounds
from controller.intent.fabric import Intent
from controller.switches.channel import ChannelError
from controller.switches.connection import SwitchConnection

_log = logging.getLogger(__name__)

#: How long changes wait in a switch for their decision; Open vSwitch's ``bundle-idle-timeout`` is 1 s at least.
STAGED_SECONDS = 0.5
#: Updates that wait so at one time.
STAGED_UPDATES = 4
#: After an admission the packets that waited for it go first: a switch sets up their way with the processor that
#: would answer our reading.
HEAD_START_SECONDS = 0.005


@dataclass(frozen=True, slots=True, eq=False)
class _Staged:
    before: Mapping[str, TableSet]
    target: Compilation
    rounds: tuple[Round, ...]

    def leads(self, before: Mapping[str, TableSet], target: Compilation) -> bool:
        same = target is self.target and before.keys() == self.before.keys()
        return same and all(tables is self.before[name] for name, tables in before.items())


class Staging:
    """Sends the first round of an update ahead while others still vote, so that its decision costs one message.

    It changes no switch and nothing depends on it: after any other change the rounds are made and sent anew.
    """

    def __init__(self) -> None:
        self._staged: set[_Staged] = set()
        self._tasks: set[asyncio.Task[None]] = set()

    def begin(self, connections: Mapping[str, SwitchConnection], target: Compilation) -> None:
        """Stage the way to an intent, in the background."""
        if len(self._tasks) < STAGED_UPDATES:
            task = asyncio.create_task(self._stage(connections, target), name="staging")
            self._tasks.add(task)
            task.add_done_callback(self._tasks.discard)

    def rounds(self, before: Mapping[str, TableSet], target: Compilation) -> tuple[Round, ...]:
        """Return the rounds that were staged for this very update; none if there are no such."""
        return next((staged.rounds for staged in self._staged if staged.leads(before, target)), ())

    async def _stage(self, connections: Mapping[str, SwitchConnection], target: Compilation) -> None:
        before = {name: one.confirmed for name, one in connections.items() if one.confirmed is not None}
        if before.keys() != connections.keys():
            return
        staged = _Staged(before, target, rounds(before, target.tables, target.is_egress, target.ending))
        first = staged.rounds[0] if staged.rounds else {}
        self._staged.add(staged)
        try:
            await asyncio.gather(*(_offer(connections[name], before[name], first[name]) for name in first))
        finally:
            self._staged.remove(staged)


async def _offer(connection: SwitchConnection, before: TableSet, changes: Sequence[Change]) -> None:
    try:
        async with connection.lock:
            if connection.confirmed is not before:
                return
            await connection.channel.stage(changes)
        await asyncio.sleep(STAGED_SECONDS)
        await connection.channel.unstage(changes)
    except ChannelError as error:  # the update itself meets it again, and tells it
        _log.debug("%s: nothing is staged: %s", connection.name, error)


class Update:
    """One update of several switches, whose locks are held: the rounds of ``controller/entries/rounds.py``.

    A round in which a switch of the intent fails is the last one: the next could let in what that switch does not
    deliver yet.  One that leaves the inventory delivers nothing any more: the others go on without it.
    """

    def __init__(self, connections: Mapping[str, SwitchConnection], target: Compilation) -> None:
        self._connections = connections
        self._target = target
        self._failed: dict[str, ChannelError] = {}
        self._made: dict[str, list[Change]] = {}

    async def run(self, staging: Staging, applied: Callable[[Intent], None]) -> dict[str, ChannelError]:
        """Carry it out, tell ``applied``, and read back; returns what failed, by switch."""
        await self._everywhere(self._connections, lambda name: self._connections[name].ensure_known())
        ready = [name for name in self._connections if name not in self._failed]
        before = {name: await self._held(name) for name in ready}
        target, staged = self._target, staging.rounds(before, self._target)
        planned = staged or rounds(before, target.tables, target.is_egress, target.ending)
        for changes in with_room(planned, before, target):
            if changes not in planned:
                _log.warning("switch %s is full: a round more, to make room", ", ".join(sorted(changes)))
            await self._everywhere(self._unfailed(changes), partial(self._apply, changes))
            if self._failed.keys() & changes.keys() & self._target.tables.keys():
                for name in self._made:  # nothing was read back: the next try looks first
                    self._connections[name].known = None
                return self._failed
        applied(target.intent)
        if staged:
            await asyncio.sleep(HEAD_START_SECONDS)
        await self._everywhere(self._unfailed(ready), self._confirm)
        await self._everywhere(self._unfailed(ready), self._set_ports)
        return self._failed

    async def _held(self, name: str) -> TableSet:
        """Return what a switch holds.

        A new leader has read them all.  To compare them in one turn of the event loop would take seconds, in which
        odysseyd gives it up.
        """
        known, wanted = await self._connections[name].ensure_known(), self._target.tables.get(name, TableSet())
        if isinstance(known.entries, Parts) or not isinstance(wanted.entries, Parts):
            return known
        await asyncio.sleep(0)
        return replace(known, entries=aligned(known.entries, wanted.entries))

    def _unfailed(self, names: Iterable[str]) -> list[str]:
        return [name for name in names if name not in self._failed]

    async def _set_ports(self, name: str) -> None:
        inventory = self._target.intent.inventory
        if inventory is not None and name in inventory.switches:
            await self._connections[name].set_ports(inventory.switches[name], inventory.station_ports(name))

    async def _apply(self, changes: Round, name: str) -> None:
        self._made.setdefault(name, []).extend(changes[name])
        await self._connections[name].apply(changes[name])

    async def _confirm(self, name: str) -> None:
        wanted = self._target.tables.get(name, TableSet())
        await self._connections[name].confirm(self._made.get(name, ()), wanted)

    async def _everywhere(self, names: Iterable[str], work: Callable[[str], Awaitable[object]]) -> None:
        """Do something on several switches at once and note what failed."""

        async def attempt(name: str) -> None:
            try:
                await work(name)
            except ChannelError as error:
                self._failed[name] = error

        await asyncio.gather(*(attempt(name) for name in names))

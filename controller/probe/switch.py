# SPDX-License-Identifier: AGPL-3.0-or-later
"""A switch as the experiments of a probe have it: each holds it alone, and it is as it was after each."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator, Callable, Collection, Coroutine, Iterable, Mapping, Sequence
from contextlib import asynccontextmanager
from typing import Any

from controller.entries.batches import batches
from controller.entries.changes import Change, FlowChange, GroupChange, MeterChange
from controller.entries.flows import FlowEntry, GroupEntry, MeterEntry
from controller.probe.plan import COOKIE, COOKIE_MASK, GROUP, METER, Trial
from controller.switches.channel import ChannelError, CountedEntry
from controller.switches.connection import SwitchConnection
from controller.switches.device import Device, Rejection

BATCH = 300  # changes at once: the most that a Nexus 9000 takes
COUNT_SECONDS = 10.0  # how long an entry may take to show what it counted: a Nexus 9000 collects every 7 s
LOOK_SECONDS = 0.1


class ProbedSwitch:
    """The switch of one probe."""

    def __init__(self, connection: SwitchConnection) -> None:
        self.connection = connection
        self.channel = connection.channel
        self.device: Device = connection.channel.device()
        self._lent: list[FlowEntry] = []  # entries of Odyssey that an experiment took away for a moment

    @asynccontextmanager
    async def alone(self) -> AsyncIterator[None]:
        """Keep everybody else from changing the switch; raises ChannelError if it could not be left as it was."""
        async with self.connection.lock:
            try:
                yield
            finally:
                await _to_the_end(self._tidy())

    async def _tidy(self) -> None:
        """Put back what was taken away, only then take away what was made: that may stand in for it."""
        try:
            if self._lent:
                if refused := await self.add(self._lent):
                    raise ChannelError(f"{self.connection.name} does not take entries back: {_first(refused)}")
                self._lent = []
            await self._sweep()
        except ChannelError:
            # What is known of it is not true any more: the next look reads it anew, and sets it right.
            self.connection.known = None
            raise

    async def _sweep(self) -> None:
        """Take everything away and make sure of it.

        Entry by entry: a device that ignores the mask of a cookie would delete those of everybody.
        """
        left = [one.entry for one in await self.read()]
        for lot in batches([FlowChange("-", entry) for entry in left], BATCH):
            await self.device.attempt(lot)
        # Not read first: a switch is not asked for groups and meters that its profile does not have.
        await self.device.attempt([GroupChange("-", GroupEntry(GROUP, ())), MeterChange("-", MeterEntry(METER, 1, 1))])
        if left and await self.read():
            raise ChannelError(f"{self.connection.name} does not delete the entries of the probe")

    async def read(self) -> list[CountedEntry]:
        """Return the entries of the probe."""
        reading = await self.channel.read_flows(COOKIE, COOKIE_MASK)
        return [one for one in reading.entries if _is_of_probe(one)]

    async def held(self) -> Collection[FlowEntry]:
        """Return the entries of Odyssey besides those of the probe."""
        if (known := self.connection.known) is not None:
            return known.entries.values()
        return [one.entry for one in (await self.channel.read_flows()).entries if not _is_of_probe(one)]

    async def add(self, entries: Iterable[FlowEntry]) -> Mapping[int, Rejection]:
        """Add entries; returns why some were refused, by number."""
        return await self.device.attempt([FlowChange("+", entry) for entry in entries])

    async def lend(self, entries: Sequence[FlowEntry]) -> None:
        """Take entries of Odyssey away until the experiment ends."""
        self._lent += entries
        await self.device.attempt([FlowChange("-", entry) for entry in entries])

    async def refusal(self, trial: Trial) -> Rejection | None:
        """Try one entry; returns why it did not work, None if the switch holds it as it was sent."""
        changes: list[Change] = []
        if trial.group is not None:
            changes.append(GroupChange("+", trial.group))
        if trial.meter is not None:
            changes.append(MeterChange("+", trial.meter))
        changes.append(FlowChange("+", trial.entry))
        refused = await self.device.attempt(changes)
        held = [one.entry for one in (await self.read())]
        await self.device.attempt([FlowChange("-", trial.entry)])
        if refused:
            return _first(refused)
        return None if trial.entry in held else Rejection("accepted, and not held as it was sent")

    async def counted(self, entries: Sequence[FlowEntry], done: Callable[[Sequence[int]], bool]) -> Sequence[int]:
        """Return how many packets met each entry, once that is ``done`` or nothing more is to be expected."""
        waited = 0.0
        while True:
            hits = {one.entry: one.packets for one in await self.read()}
            counts = [hits.get(entry, 0) for entry in entries]
            if done(counts) or waited >= COUNT_SECONDS:
                return counts
            await asyncio.sleep(LOOK_SECONDS)
            waited += LOOK_SECONDS

    async def sent(self) -> Mapping[int, int]:
        """Return how many packets left each port."""
        return {one.number: one.tx_packets for one in await self.channel.read_port_counters()}


def _is_of_probe(one: CountedEntry) -> bool:
    return one.entry.cookie & COOKIE_MASK == COOKIE & COOKIE_MASK


def _first(refused: Mapping[int, Rejection]) -> Rejection:
    return next(iter(refused.values()))


async def _to_the_end(work: Coroutine[Any, Any, None]) -> None:
    """Await what must not stay half done: a call can be cancelled once more while it ends, by a lost connection."""
    task, cancelled = asyncio.create_task(work), None
    while not task.done():
        try:
            await asyncio.wait([task])
        except asyncio.CancelledError as error:
            cancelled = error
    task.result()
    if cancelled is not None:
        raise cancelled

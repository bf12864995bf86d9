# SPDX-License-Identifier: AGPL-3.0-or-later
"""Faults that a careless shared log could have, planted by subclass, to prove that the simulator finds them."""

from __future__ import annotations

from collections.abc import Mapping

from odyssey.state.shared.database import AwayError, Entry, RefusedError
from odyssey.state.shared.lease import Silence
from odyssey.state.shared.log import OvertakenError
from odyssey.state.shared.replica import Draft
from odyssey.state.shared.store import SharedStore
from odyssey.state.store import Conflict, FencedError
from tests.simulation.log.database import Simulated, Tables
from tests.simulation.log.orchestrator import Orchestrator, Small
from tests.simulation.log.world import LogWorld


class _UniqueNumbers(Simulated):
    """No head: whoever inserts a number first has it, and again after it was trimmed."""

    def fits(self, entry: Entry, tables: Tables) -> bool:
        return entry.n not in tables.entries and entry.n <= tables.head.n + 1


class _BelievesWhatItFinds(Small):
    """After a lost answer the entry is seen at the primary, and perhaps on no replica."""

    async def _append(self, owed: list[Entry]) -> None:
        if await self._database.head() != owed[-1].position:
            await super()._append(owed)


class _TakesSilenceForNo(Small):
    async def _append(self, owed: list[Entry]) -> None:
        try:
            await super()._append(owed)
        except AwayError as error:
            raise RefusedError(str(error)) from error


class _ForgetsItsTry(Small):
    """An entry of its own, whose answer was lost, is taken for that of a successor."""

    async def _append(self, owed: list[Entry]) -> None:
        if not await self._database.append(owed[-1]):
            raise OvertakenError


class _ReadsAnyChain(Small):
    """A standby keeps entries that the database has lost, and reads on by number."""

    async def catch_up(self) -> None:
        for entry in await self._database.entries(self.position.n + 1, 1000):
            if entry.n > self.position.n + 1:
                return await self.load()
            self._apply(entry)


class _TellsConflictsAtOnce(SharedStore):
    async def _write(self) -> None:
        draft = Draft(self._log.replica)
        for commit in [*self._queue]:
            if isinstance(outcome := commit.add_to(draft), Conflict):
                self._queue.remove(commit)
                commit.answer(outcome)
        await super()._write()


class _SilentAboutLosses(SharedStore):
    async def _verdict(self) -> FencedError:
        return FencedError("another orchestrator has taken over")


class _NeverProbes(SharedStore):
    """A database that answers and takes no writes looks like a dead leader."""

    async def _listen(self, silence: Silence) -> Silence:
        return await super()._listen(Silence(silence.lease, silence.since, probed=True))


FAULTS: Mapping[str, Mapping[str, type]] = {
    "trimming opens the fence": {"database_type": _UniqueNumbers},
    "a commit is believed too early": {"log_type": _BelievesWhatItFinds},
    "no answer is taken for a refusal": {"log_type": _TakesSilenceForNo},
    "an own entry is taken for a successor's": {"log_type": _ForgetsItsTry},
    "a standby keeps what was lost": {"log_type": _ReadsAnyChain},
    "a conflict is told before its winner is durable": {"store_type": _TellsConflictsAtOnce},
    "a loss is not told": {"store_type": _SilentAboutLosses},
    "silence counts while nobody can write": {"store_type": _NeverProbes},
}


def world_with(fault: str) -> type[LogWorld]:
    """A world in which a fault is planted."""
    return type("Planted", (LogWorld,), {"orchestrator_type": type("Careless", (Orchestrator,), {**FAULTS[fault]})})

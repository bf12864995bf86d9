# SPDX-License-Identifier: AGPL-3.0-or-later
"""One seed: three orchestrators and their database under faults, then all is made well and must come to rest."""

from __future__ import annotations

import logging
from collections import Counter

from tests.simulation.kernel import Kernel, require
from tests.simulation.log.database import TIMEOUT, Server
from tests.simulation.log.history import COUNTER, MARK, History
from tests.simulation.log.orchestrator import LEASE, Orchestrator

OF_THE_DATABASE = ("failover", "outage", "slow replica", "full disk")
FAULTS = (*OF_THE_DATABASE, "partition", "crashes", "stop", "pause", "cuts", "lost messages")
_TROUBLE, _EVENTS = 12 * LEASE, 8
_LONGEST = 5 * LEASE
_REST = 4 * TIMEOUT + 6 * LEASE


class LogWorld:
    """Each seed enables some kinds of fault."""

    orchestrator_type: type[Orchestrator] = Orchestrator

    def __init__(self, seed: int, tracing: bool = False) -> None:
        kernel = self.kernel = Kernel(seed, tracing)
        self.counts: Counter[str] = Counter()
        synchronous = kernel.chance(0.6)
        self.server = Server(kernel, synchronous=synchronous, majority=synchronous and kernel.chance(0.3))
        self.history = History(kernel, self.counts, synchronous=synchronous)
        self.orchestrators = [self.orchestrator_type(f"o{n}", self.server, self.history) for n in (1, 2, 3)]
        possible = OF_THE_DATABASE if kernel.chance(0.2) else FAULTS
        self.faults = kernel.rng.sample(possible, kernel.rng.randint(1, 4))

    def about(self) -> list[str]:
        """What this seed has chosen, for the top of its trace."""
        reads = "majority reads" if self.server.majority else "reads from the primary"
        return [f"{'a' * (not self.server.synchronous)}synchronous replica, {reads}; faults: {', '.join(self.faults)}"]

    def run(self) -> None:
        """Raises Violation."""
        logging.disable()
        try:
            self._trouble()
            self._rest()
        finally:
            logging.disable(logging.NOTSET)
            for one in self.orchestrators:
                one.die()

    def _pass(self, seconds: float) -> None:
        end = self.kernel.now + seconds
        while self.kernel.now < end and self.kernel.step():
            pass

    def _trouble(self) -> None:
        kernel = self.kernel
        for one in self.orchestrators:
            one.rate = kernel.rng.uniform(0.9, 1.1)
            one.start()
        self._pass(LEASE)
        for _ in range(kernel.rng.randint(1, _EVENTS)):
            kernel.after(kernel.rng.uniform(0, _TROUBLE), self._strike, kernel.rng.choice(self.faults))
        self._pass(_TROUBLE + _LONGEST * (2 if "partition" in self.faults else 1))

    def _strike(self, fault: str) -> None:
        kernel, server = self.kernel, self.server
        leaders = [one for one in self.orchestrators if one.leads]
        victim = kernel.rng.choice(leaders if leaders and kernel.chance(0.7) else self.orchestrators)
        seconds = _LONGEST * kernel.rng.random() ** 2
        until = kernel.now + seconds
        kernel.note(f"FAULT: {fault}{'' if fault in OF_THE_DATABASE else f' of {victim.name}'}, {seconds:.3f} s")
        self.counts[fault] += 1
        match fault:
            case "failover":  # of a replica that has fallen behind
                server.stalled_until = until
                kernel.after(kernel.rng.uniform(0, seconds), self._fail_over, kernel.around(LEASE / 2))
            case "partition":  # the victim stays with the old primary, the others are with the replica
                server.stalled_until = until
                for other in self.orchestrators:
                    other.cut_until = other.cut_until if other is victim else until
                kernel.after(seconds, self._fail_over, 0.0)
                kernel.after(seconds, setattr, victim, "cut_until", until + _LONGEST)
            case "outage":
                server.down_until = until
            case "slow replica":
                server.stalled_until = until
            case "full disk":
                server.full_until = until
            case "crashes":
                victim.kill()
            case "stop":
                victim.stop()
            case "pause":
                victim.paused_until = until
            case "cuts":
                victim.cut_until = until
            case "lost messages":
                victim.loss = 0.2
                kernel.after(seconds, setattr, victim, "loss", 0.0)

    def _fail_over(self, seconds: float) -> None:
        self.server.fail_over(seconds)
        self.history.ended(MARK)

    def _rest(self) -> None:
        for one in self.orchestrators:
            one.calling = False
        self.kernel.note("all is well from here on")
        self._pass(_REST)
        leaders = [one for one in self.orchestrators if one.leads]
        require(len(leaders) == 1, f"{len(leaders)} orchestrators lead at rest")
        if {*self.faults} <= {*OF_THE_DATABASE}:
            require(len(self.history.epochs) == 1, "somebody took over because of the database")
        leaders[0].spawn(self._last_words(leaders[0]))
        self._pass(LEASE)
        leaders[0].spawn(self._compare(leaders[0]))
        self._pass(LEASE)
        require(self.counts["compared"] == 1, "the store could not be read at rest")

    async def _last_words(self, leader: Orchestrator) -> None:
        counter = await leader.store.get(COUNTER)
        before = self.counts["commits"]
        await leader.commit(leader.store.meta.epoch, counter.revision if counter else 0)
        require(self.counts["commits"] > before, f"{leader.name} cannot write at rest")

    async def _compare(self, leader: Orchestrator) -> None:
        await (reader := leader.new_store()).open()
        contents = await reader.contents()
        self.history.compare(contents, await reader.audit(0, 1_000_000))
        for one in self.orchestrators:
            require(not one.up or await one.store.contents() == contents, f"{one.name} holds another state at rest")
        self.counts["compared"] += 1

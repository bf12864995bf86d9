# SPDX-License-Identifier: AGPL-3.0-or-later
"""What is measured alike on every orchestrator: a node more, a breach of the target, and a step of load."""

from __future__ import annotations

import asyncio
import math
import time
from abc import ABC, abstractmethod
from collections import defaultdict
from collections.abc import Sequence
from contextlib import AbstractAsyncContextManager
from dataclasses import dataclass

from lab import Lab
from lab.demo import observe
from lab.demo.load import Load
from lab.demo.world import WorldError
from tests.accept.scaling import LIMIT, rate
from tests.accept.shop import holds

TARGET, MOST = 60, 6
LOW, BREACH, HIGH = 25, 90, 250
"""Percent of one node: they need one node, two, and five."""
OBJECTIVE = 0.25
"""Seconds within which 95 % of the requests of each second shall be answered."""
CALM = 2.0  # s of low load before it rises
LOOK = 0.5  # s between two counts of the nodes


@dataclass(frozen=True, slots=True)
class Shape:
    """Seconds of `high` load, of low load `after` it, and the rule's `downAfter`."""

    high: float = 30
    after: float = 28
    down_after: float = 10

    def ideal(self, at: float) -> int:
        """The nodes that the load needs, so many seconds after it rose."""
        return math.ceil((HIGH if 0 <= at < self.high else LOW) / TARGET)


@dataclass(frozen=True, slots=True)
class Step:
    """What a step of load did. Both curves are over the seconds since the load rose."""

    sent: int
    lost: int
    seconds_above: int
    serving_seconds: float
    running_seconds: float
    nodes: Sequence[tuple[float, int]]
    p95: Sequence[tuple[int, float]]
    failures: Sequence[str] = ()


class Subject(ABC):
    """An orchestrator that runs the shop's application on a lab."""

    def __init__(self, lab: Lab) -> None:
        self.lab = lab

    @abstractmethod
    def load(self, percent: float) -> Load:
        """Timed requests, not yet begun."""

    @abstractmethod
    async def scale(self, count: int) -> None:
        """Ask for so many nodes."""

    @abstractmethod
    async def rest(self) -> None:
        """Go back to one node, and wait until nothing comes or goes."""

    @abstractmethod
    def automatic(self, rise: float, luck: float) -> AbstractAsyncContextManager[None]:
        """Let the rule decide. One that polls does so `luck` (0 to 1) of its period after the time `rise`."""

    @abstractmethod
    async def serving(self) -> int:
        """The nodes that get requests."""

    def running(self) -> int:
        """The application's containers, also those that start, stand by or drain."""
        engines = map(self.lab.docker_socket, self.lab.settings.hosts)
        found = (one for engine in engines for one in observe.ask_engine(engine, "/containers/json"))
        return sum("shop-app" in one["Command"] for one in found)


async def added(subject: Subject) -> float:
    """Seconds from the call for a second node to its first answer to a client. Raises WorldError."""
    await subject.rest()
    async with subject.load(BREACH) as load:
        await load.reaches("start", 1)
        begun = time.time()
        await subject.scale(2)
        return await _second_node(load, begun)


async def breach(subject: Subject, luck: float) -> float:
    """Seconds from a load above the target to the first answer of a second node. Raises WorldError."""
    await subject.rest()
    async with subject.load(LOW) as load:
        await load.reaches("start", 1)
        rise = time.time() + CALM
        async with subject.automatic(rise, luck):
            await _phase(load, rise, BREACH)
            return await _second_node(load, rise)


async def step(subject: Subject, shape: Shape) -> Step:
    """From a tenth of the load to all of it and back. Raises WorldError."""
    await subject.rest()
    nodes, serving, running = [(-CALM, 1)], 0.0, 0.0
    async with subject.load(LOW) as load:
        await load.reaches("start", 1)
        rise, counted, end = time.time() + CALM, 0.0, shape.high + shape.after
        async with subject.automatic(rise, 0.5):
            await _phase(load, rise, HIGH)
            falling = asyncio.create_task(_phase(load, rise + shape.high, LOW))
            while counted < end:
                await asyncio.sleep(LOOK)
                serves, runs = await asyncio.gather(subject.serving(), asyncio.to_thread(subject.running))
                now = min(time.time() - rise, end)
                nodes.append((now, serves))
                serving, running, counted = serving + serves * (now - counted), running + runs * (now - counted), now
            await falling
            counts = await load.finish()
    p95 = percentiles([(one.due - rise, one.ended - one.due) for one in load.answers])
    above = {second for second, taken in p95 if taken > OBJECTIVE} | {math.floor(one.begun - rise) for one in load.lost}
    shown = [(second, taken) for second, taken in p95 if -CALM <= second < end]
    seconds = sum(0 <= second < end for second in above)
    return Step(counts.sent, counts.failed, seconds, serving, running, nodes, shown, counts.failures)


def percentiles(requests: Sequence[tuple[float, float]]) -> list[tuple[int, float]]:
    """From when each request was due and what it took: the 95th percentile of each second, by nearest rank."""
    seconds = defaultdict(list)
    for due, taken in requests:
        seconds[math.floor(due)].append(taken)
    return [(second, sorted(times)[math.ceil(0.95 * len(times)) - 1]) for second, times in sorted(seconds.items())]


async def _phase(load: Load, at: float, percent: int) -> None:
    await asyncio.sleep(at - time.time())
    await load.phase(f"{percent} %", rate(percent))


async def _second_node(load: Load, begun: float) -> float:
    async def answered() -> bool:
        return len({one.server for one in load.answers}) > 1

    await holds(answered, LIMIT, "no second node has answered")
    first = min(one.ended for one in load.answers if one.server != load.answers[0].server)
    if first < begun:
        raise WorldError("a second node answered before it was needed; measure on a quieter machine")
    return first - begun

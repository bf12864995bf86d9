# SPDX-License-Identifier: AGPL-3.0-or-later
"""Lines of the logs of nodes: read from streams, chosen, and brought into one order."""

from __future__ import annotations

import asyncio
import heapq
import re
from collections import OrderedDict, deque
from collections.abc import AsyncIterator, Mapping, Sequence
from dataclasses import dataclass
from datetime import datetime, timedelta
from typing import Any

from odyssey.cli.pipes import Frames
from rdmp.client import Client
from rdmp.rpc import RpcError

LONGEST = 1024 * 1024
"""Bytes after which a line without end is printed in parts."""
REMEMBERED = 20_000
"""Frames of a log that are known when they come again."""


@dataclass(frozen=True, slots=True, order=True)
class Line:
    """One line of a node; `at` is its time as the log has it, RFC 3339 with nine digits of a second."""

    at: str
    node: str
    text: str


@dataclass(frozen=True, slots=True)
class Choice:
    """Which lines of each node somebody wants."""

    since: datetime | None = None
    until: datetime | None = None
    tail: int | None = None
    pattern: re.Pattern[str] | None = None

    def has(self, line: Line) -> bool:
        """Whether the line is one of those that are looked for."""
        return self.pattern is None or self.pattern.search(line.text) is not None


def stamp(moment: datetime) -> str:
    """A time in UTC as logs have it."""
    return f"{moment:%Y-%m-%dT%H:%M:%S.%f}000Z"


def after(at: str) -> str:
    """The nanosecond after a time of a log."""
    whole, _, digits = at.rstrip("Z").partition(".")
    if (number := int(digits) + 1) < 10**9:
        return f"{whole}.{number:09}Z"
    return stamp(datetime.fromisoformat(whole) + timedelta(seconds=1))


class _Repeats:
    """After a rotation Docker may send the beginning of the new file twice to whoever follows.

    The time alone does not tell a repeat: a clock may be set back.
    """

    def __init__(self) -> None:
        self._seen: OrderedDict[int, None] = OrderedDict()
        self._unfinished: dict[int, str | None] = {}

    def is_new(self, number: int, at: str, text: str) -> bool:
        """Take note of a frame. The parts of a long line have one time, and may be alike."""
        key = hash((number, at, text))
        if key in self._seen and at != self._unfinished.get(number):
            return False
        self._unfinished[number] = None if text.endswith("\n") else at
        self._seen[key] = None
        if len(self._seen) > REMEMBERED:
            self._seen.popitem(last=False)
        return True


@dataclass(slots=True)
class NodeLog:
    """The log of one node, and how far it was read: the time of the newest line, and whether the node has gone."""

    client: Client
    node: str
    last: str | None = None
    gone: bool = False

    async def lines(self, wanted: Mapping[str, Any]) -> AsyncIterator[Line]:
        """The lines that the method `logs` gives with the parameters `wanted`. Raises RpcError."""
        params = {"node": self.node, **{key: value for key, value in wanted.items() if value is not None}}
        frames, repeats = Frames(), _Repeats()
        begun: dict[int, Line] = {}
        async with self.client.stream("logs", params) as stream:
            while data := await stream.read():
                for number, raw in frames.feed(data):
                    at, _, text = raw.decode("utf-8", "replace").partition(" ")
                    if wanted.get("follow") and not repeats.is_new(number, at, text):
                        continue
                    if (first := begun.pop(number, None)) is not None:  # the engine parts long lines
                        at, text = first.at, first.text + text
                    self.last = at
                    if text.endswith("\n") or len(text) > LONGEST:
                        yield Line(at, self.node, text.removesuffix("\n"))
                    else:
                        begun[number] = Line(at, self.node, text)
            for line in begun.values():
                yield line
            self.gone = (await stream.result()).get("gone", False)

    async def past(self, choice: Choice, previous: bool = False) -> AsyncIterator[Line]:
        """What was printed so far and is chosen."""
        tail = choice.tail if choice.pattern is None else None
        wanted = {
            "since": choice.since and stamp(choice.since), "until": choice.until and stamp(choice.until),
            "tail": None if tail is None else max(tail, 1), "gone": previous or None,
        }  # fmt: skip
        kept: deque[Line] = deque(maxlen=choice.tail)
        async for line in self.lines(wanted):
            if choice.has(line) and choice.tail is None:
                yield line
            elif choice.has(line):
                kept.append(line)
        for line in kept:
            yield line

    async def coming(self, choice: Choice) -> AsyncIterator[Line]:
        """What is printed from now on, or since the last line that was read, until the node ends."""
        since = after(self.last) if self.last else choice.since and stamp(choice.since)
        async for line in self.lines({"follow": True, "since": since}):
            if choice.has(line):
                yield line


async def merged(sources: Sequence[AsyncIterator[Line]]) -> AsyncIterator[Line]:
    """The lines of all sources by their times; each of them is in order."""
    firsts = await asyncio.gather(*(anext(source, None) for source in sources))
    heap = [(line, number) for number, line in enumerate(firsts) if line is not None]
    heapq.heapify(heap)
    while heap:
        line, number = heap[0]
        yield line
        try:
            following = await anext(sources[number], None)
        except RpcError:
            for read, _ in sorted(heap)[1:]:  # nobody reads them once more
                yield read
            raise
        if following is None:
            heapq.heappop(heap)
        else:
            heapq.heapreplace(heap, (following, number))

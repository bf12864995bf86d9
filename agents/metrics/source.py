# SPDX-License-Identifier: AGPL-3.0-or-later
"""The class that a source of `app.NAME` metrics implements, and how the agent runs those that others wrote."""

from __future__ import annotations

import asyncio
import math
import pkgutil
import threading
from abc import ABC, abstractmethod
from collections.abc import Mapping
from concurrent.futures import Future
from dataclasses import dataclass
from pathlib import Path

from agents.namespace import Namespace
from rdmp.settings import ConfigError

READ_SECONDS = 1.0  # for one answer of a source
LEAST_INTERVAL = 0.1  # seconds; nothing is reported more often


class Unreadable(Exception):
    """A source has no values now; the text says why."""


@dataclass(frozen=True, slots=True)
class NodeHandle:
    """One run of a node's container; after a restart there is another handle."""

    name: str
    network: str  # as `shop/app`
    pid: int  # of its first process, as the host sees it
    container: str  # Docker's full id
    cgroup: Mapping[str, Path]  # its folders by v1 controller; that of v2 is `unified`
    wanted: frozenset[str] = frozenset()  # each NAME of `app.NAME` that a threshold asks for

    def open_namespace(self) -> Namespace:
        """Open its network namespace, for a `with` block: an open handle outlives the node. Raises NamespaceGone."""
        return Namespace.of_container(self.pid, self.container)


class MetricSource(ABC):
    """Gives numbers about nodes, which thresholds name as `app.NAME`."""

    interval: float = 1.0
    """Seconds between two reads of one node."""

    @abstractmethod
    async def read(self, node: NodeHandle) -> Mapping[str, float]:
        """Return values by NAME within `READ_SECONDS`. A NAME that ends in `_total` is reported per second."""

    def __str__(self) -> str:
        return f"{type(self).__module__}:{type(self).__qualname__}"


class Isolated(MetricSource):
    """Runs a source on an event loop in a thread of its own, so that one that blocks holds up only itself."""

    def __init__(self, source: MetricSource) -> None:
        self.interval = source.interval
        self._source = source
        self._running: dict[str, Future[Mapping[str, float] | str]] = {}
        self._loop = asyncio.new_event_loop()
        threading.Thread(target=self._loop.run_forever, name=str(source), daemon=True).start()

    def __str__(self) -> str:
        return str(self._source)

    async def read(self, node: NodeHandle) -> Mapping[str, float]:
        if node.name in self._running:  # so at most one read for each node waits there
            raise Unreadable("an earlier read still blocks; move blocking work into asyncio.to_thread")
        future = self._running[node.name] = asyncio.run_coroutine_threadsafe(self._read(node), self._loop)
        future.add_done_callback(lambda _: self._running.pop(node.name))
        found = await asyncio.shield(asyncio.wrap_future(future))
        if isinstance(found, str):
            raise Unreadable(found)
        return found

    async def _read(self, node: NodeHandle) -> Mapping[str, float] | str:
        try:
            async with asyncio.timeout(READ_SECONDS):
                return dict(await self._source.read(node))
        except BaseException as error:  # also sys.exit(), which would end this loop
            return repr(error)


def load_source(name: str) -> MetricSource:
    """Make the source that is named `module:Class`. Raises ConfigError."""
    try:
        source = pkgutil.resolve_name(name)()
        if not isinstance(source, MetricSource):
            raise TypeError("it is no subclass of agents.metrics.MetricSource")
        if not LEAST_INTERVAL <= source.interval < math.inf:
            raise ValueError(f"its interval must be at least {LEAST_INTERVAL:g} s")
    except Exception as error:  # importing runs its author's code
        raise ConfigError(
            f"[metrics] sources: {name} cannot be used: {type(error).__name__}: {error};"
            " name a class without arguments as module:Class, in the agent's Python or its PYTHONPATH"
        ) from error
    return Isolated(source)

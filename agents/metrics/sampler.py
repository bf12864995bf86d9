# SPDX-License-Identifier: AGPL-3.0-or-later
"""Keeps a meter for each running node of the host, and answers `load` and `usage` from them."""

from __future__ import annotations

import asyncio
import contextlib
import logging
import time
from collections.abc import AsyncIterator, Collection, Mapping, Sequence
from typing import Any

from agents.driver import HostDriver, NodeError
from agents.exits import OUT_OF_PROCESSES
from agents.metrics.meter import STALE_SECONDS, EndpointLimits, Meter, find
from agents.metrics.source import MetricSource
from agents.metrics.values import Reports, Values, document
from agents.namespace import NamespaceGone
from agents.table import Mishap, NodeTable
from rdmp.rpc import ProgressSender

Json = Mapping[str, Any]
SAMPLE_INTERVAL = 0.1  # seconds between two samples of what is watched
USAGE_INTERVAL = 5.0  # seconds between two samples of everything, so that `usage` has rates at once
LOOK_PAUSE = 0.25  # seconds between two looks for new nodes
RETRY_PAUSE = 1.0  # seconds until the host is asked again for a node that does not run
DEFECT_PAUSE = 30.0  # seconds until a node is measured again after an error that nobody expected
PARALLEL_FINDS = 2  # questions to the host at once; transactions need it more
USUAL_AGE = 2.0  # seconds that are not told: one between two reads of a source, and one for its answer
TURN_SECONDS = 0.005  # of sampling, after which other work gets its turn

_log = logging.getLogger(__name__)


class Sampler:
    """The metrics of all committed nodes."""

    def __init__(
        self, driver: HostDriver, table: NodeTable, sources: Sequence[MetricSource] = (),
        limits: EndpointLimits | None = None,
    ) -> None:  # fmt: skip
        self._driver = driver
        self._table = table
        self._sources = sources
        self._limits = limits
        self._meters: dict[str, Meter] = {}
        self._followed: set[str] = set()
        self._inherited: set[str] = set()  # they ran before this agent, and were not measured since
        self._finds = asyncio.Semaphore(PARALLEL_FINDS)
        self._watch: Mapping[str, Values] = {}
        self._watch_until = 0.0  # it outlasts its call, so that the next call finds the sources read
        self._call: asyncio.Timeout | None = None

    async def run(self) -> None:
        """Follow nodes as they come, start again and go, for ever; run it as a task."""
        due, self._inherited = 0.0, set(self._table.names())
        async with asyncio.TaskGroup() as group:
            while True:
                for name in set(self._table.names()) - self._followed:
                    self._followed.add(name)
                    group.create_task(self._follow(name), name=f"metrics of {name}")
                if time.monotonic() >= due:
                    due = time.monotonic() + USAGE_INTERVAL
                    async for meter in self.meters():
                        meter.usage()
                        if meter.lacked_processes():
                            self._table.befell(meter.node.name, Mishap.now(OUT_OF_PROCESSES))
                await asyncio.sleep(LOOK_PAUSE)

    async def _follow(self, name: str) -> None:
        try:
            await self._measure(name)
        except (NodeError, NamespaceGone, FileNotFoundError, ProcessLookupError) as error:
            _log.debug("node %s is not measured: %s", name, error)  # the restoring loop tells of that
        except Exception:  # measuring must not end the agent
            _log.exception("node %s cannot be measured; next try in %g s", name, DEFECT_PAUSE)
            await asyncio.sleep(DEFECT_PAUSE)
        await asyncio.sleep(RETRY_PAUSE)
        self._followed.discard(name)

    async def _measure(self, name: str) -> None:
        async with self._finds:
            process, node = await self._driver.process(name), self._table.committed(name)
            if process is None or node is None:
                return
            handle = await asyncio.to_thread(find, node.spec, *process)
        meter = self._meters[name] = Meter(node.spec, handle, lambda: self._watched(handle.network), self._limits)
        if name in self._inherited:
            self._inherited.remove(name)
            meter.lacked_processes()  # what the kernel has counted so far may be weeks old
        try:
            await meter.run(self._sources)
        finally:
            del self._meters[name]
            await meter.close()

    def _watched(self, network: str) -> Collection[str]:
        return self._watch.get(network, ()) if time.monotonic() < self._watch_until else ()

    async def meters(self) -> AsyncIterator[Meter]:
        """Yield the meter of each running node, and let other tasks run in between."""
        turn = time.monotonic()
        for name in list(self._meters):
            if time.monotonic() - turn > TURN_SECONDS:
                await asyncio.sleep(0)
                turn = time.monotonic()
            if name in self._meters:
                yield self._meters[name]

    async def call(self, method: str, params: Json, progress: ProgressSender) -> Json:
        """Answer `load` or `usage`."""
        if method == "load":
            return await self._load(params["watch"], params["seconds"], progress)
        return {"nodes": {meter.node.name: document(meter.usage()) async for meter in self.meters()}}

    async def _load(self, watch: Mapping[str, Values], seconds: float, progress: ProgressSender) -> Json:
        """Report until `seconds` have passed or a newer call comes."""
        if self._call is not None and not self._call.expired():
            self._call.reschedule(0)
        # A moment early, for a caller whose deadline is `seconds` too.
        call = self._call = asyncio.timeout(seconds - SAMPLE_INTERVAL)
        self._watch = watch
        try:
            with contextlib.suppress(TimeoutError):
                async with call:
                    await self._report(watch, progress)
        finally:
            if self._call is call:
                self._call = None
        return {}

    async def _report(self, watch: Mapping[str, Values], progress: ProgressSender) -> None:
        """While a slow reader holds up `progress` nothing is sampled: so nothing queues, and no count is skipped."""
        reports = Reports()
        while True:
            now = time.monotonic()
            self._watch_until = now + STALE_SECONDS
            nodes = {
                meter.node.name: (meter.load(deadbands), deadbands)
                async for meter in self.meters()
                if (deadbands := watch.get(meter.node.network)) is not None
            }
            if (message := reports.message(now, nodes)) is not None:
                await progress(message | self._ages(watch))
            await asyncio.sleep(SAMPLE_INTERVAL - time.monotonic() % SAMPLE_INTERVAL)

    def _ages(self, watch: Mapping[str, Values]) -> dict[str, Values]:
        """The field `ages` of a message, if any node has old values."""
        ages = {name: meter.age(watch.get(meter.node.network, ())) for name, meter in self._meters.items()}
        old = {name: round(age, 1) for name, age in ages.items() if age > USUAL_AGE}
        return {"ages": old} if old else {}

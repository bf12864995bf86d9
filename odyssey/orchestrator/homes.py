# SPDX-License-Identifier: AGPL-3.0-or-later
"""Stores the host of shared volumes that aborted transactions have made: a start that failed, or `odysseyctl run`.

Else a node would begin with an empty one elsewhere while that host is away.
"""

from __future__ import annotations

import asyncio
import contextlib
import logging
from collections.abc import Iterator

from odyssey.model.naming import SHARED, homes_document
from odyssey.orchestrator.engine import Engine
from odyssey.planning.goals import FoundHomeGoal
from odyssey.state.view import StateView
from rdmp.hub import Hub
from rdmp.rpc import RpcError

_log = logging.getLogger(__name__)
_PREFIX = homes_document("")


class Homes:
    """Looks when a work has ended, and every `interval` seconds: also at what an odysseyd before this one began."""

    def __init__(self, view: StateView, hub: Hub, engine: Engine, interval: float) -> None:
        self._view = view
        self._hub = hub
        self._engine = engine
        self._interval = interval
        self._done: set[tuple[str, FoundHomeGoal]] = set()
        self._news = asyncio.Event()
        engine.on_end.append(self._news.set)

    async def run(self) -> None:
        """Loop until cancelled."""
        while True:
            with contextlib.suppress(TimeoutError):
                async with asyncio.timeout(self._interval):
                    await self._news.wait()
            self._news.clear()
            found = set(self._unstored())
            self._done &= found
            for goal in {goal for _, goal in found - self._done if goal.host in self._hub.connected("agent")}:
                if await self._reached(goal):
                    self._done |= {one for one in found if one[1] == goal}
                else:
                    await asyncio.sleep(self._interval)

    def _unstored(self) -> Iterator[tuple[str, FoundHomeGoal]]:
        """What each aborted transaction would have stored, and no other one has."""
        for record in (entry.record for entry in self._view.entries.values()):
            for key, document in record.changes.items() if record.state == "aborted" and record.finished else ():
                if document and key.startswith(_PREFIX) and key.endswith(SHARED) and key not in self._view.documents:
                    for node, host in document["homes"].items():
                        yield record.id, FoundHomeGoal(key.removeprefix(_PREFIX), node, host)

    async def _reached(self, goal: FoundHomeGoal) -> bool:
        if self._engine.halt.why() or homes_document(goal.key) in self._engine.locks.taken():
            return False
        try:
            answer = await self._engine.pursue(goal, "a node that is gone may have written to it", "odysseyd")
        except Exception as error:  # the loop must outlive whatever one round meets
            _log.warning("host of %s is not stored yet: %s", goal.key, error, exc_info=not isinstance(error, RpcError))
            return False
        return bool(answer["state"] == "done")

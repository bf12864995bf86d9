# SPDX-License-Identifier: AGPL-3.0-or-later
"""Tells nodes that are still starting, and tasks, of neighbours that came or went meanwhile.

The start of a standby node holds no network, so what it needs may come after it, as a database does with its host.
A program that is not healthy without that would wait until its deadline.
"""

from __future__ import annotations

import asyncio
import contextlib
from collections.abc import Iterator, Mapping
from typing import Any

from odyssey.hangs import ends_soon
from odyssey.model.naming import network_key, node_document
from odyssey.model.state import STANDBY
from odyssey.orchestrator.questions import Questions, each
from odyssey.planning.documents import reachable
from odyssey.state.view import StateView
from rdmp.rpc import RpcError

Json = Mapping[str, Any]
LOOK_SECONDS = 1.0


class Briefs:
    """Nothing of it is stored: once a node stands, a transaction brings it up to date."""

    def __init__(self, view: StateView, questions: Questions) -> None:
        self._view = view
        self._questions = questions
        self._news: dict[str, dict[str, Json]] = {}  # by host and node

    async def run(self) -> None:
        """Loop until cancelled."""
        while True:
            await asyncio.sleep(LOOK_SECONDS)
            await ends_soon(self._look())

    async def _look(self) -> None:
        self._news = self._find()
        await each(self._news, self._tell)

    async def _tell(self, host: str) -> None:
        with contextlib.suppress(RpcError):  # it is repeated, and an agent of 0.1.1 lacks the method
            await self._questions.ask(host, "brief", {"nodes": self._news[host]})

    def _find(self) -> dict[str, dict[str, Json]]:
        news: dict[str, dict[str, Json]] = {}
        needs: dict[str, Json] = {}
        for tx, host, spec in self._starting():
            state, key = self._view.state(), network_key(spec["platform"], spec["network"])
            if (network := state.network(key)) is None:
                continue
            if key not in needs:
                needs[key] = reachable(state, network)["dependencies"]
            told = self._news.get(host, {}).get(spec["node"], {}).get("tx") == tx  # then also of a change back
            if told or needs[key] != spec["neighbours"]["dependencies"]:
                news.setdefault(host, {})[spec["node"]] = {"tx": tx, "dependencies": needs[key]}
        return news

    def _starting(self) -> Iterator[tuple[str, str, Json]]:
        """Not nodes that start admitted: their call holds the networks, and they know of those that come with them."""
        for record in (one for one in self._view.unfinished() if one.state not in ("committed", "aborted")):
            for host in record.participants.keys() & self._questions.agents():
                for spec in (record.participants[host].get("prepare") or {}).get("start", ()):
                    is_task = (spec.get("health") or {}).get("type") == "task" and not spec.get("idle")
                    if is_task or (record.changes.get(node_document(spec["node"])) or {}).get("phase") == STANDBY:
                        yield record.id, host, spec

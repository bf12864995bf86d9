# SPDX-License-Identifier: AGPL-3.0-or-later
"""Asks hosts and the controller how they are installed, and answers `checkup.list`."""

from __future__ import annotations

import asyncio
from collections.abc import Mapping

from odyssey.api.alarms import Alarms
from odyssey.api.method import Answer, Asked, answers
from odyssey.model.checkup import Examined, findings_of
from odyssey.model.holdings import Holdings
from odyssey.model.naming import CONTROLLER
from odyssey.model.sight import Json, Silence, Told
from odyssey.orchestrator.questions import Questions, each
from odyssey.state.view import StateView
from rdmp.hub import Hub
from rdmp.version import __version__


class Checkup:
    """Everybody is asked at once and for a bounded time, as for alarms."""

    def __init__(self, view: StateView, questions: Questions, hub: Hub, alarms: Alarms) -> None:
        self._view = view
        self._questions = questions
        self._hub = hub
        self._alarms = alarms

    @answers("checkup.list")
    async def list(self, _: Asked) -> Answer:
        """The findings of the whole cluster, the good ones too."""
        sight = await self._alarms.look()
        hosts, connections = await asyncio.gather(
            each(self._questions.agents(), self._examine), self._questions.told(CONTROLLER, "connections", {})
        )
        examined = Examined(__version__, hosts, await self._ring(hosts), connections)
        return {"findings": [one.to_json() for one in findings_of(sight, self._alarms.of(sight), examined)]}

    async def _examine(self, host: str) -> Told:
        declared = self._view.documents.get("inventory", {}).get("hosts", {}).get(host, {})
        tagged = any(one.get("tagged") for one in declared.get("attachments", ()))
        return await self._questions.told(host, "checkup", {"tagged": tagged})

    async def _ring(self, hosts: Mapping[str, Told]) -> dict[str, Json]:
        """Let each host try the next: so every firewall is passed once in each direction, by as many tries as hosts."""
        seen = {peer.name: peer.address for peer in self._hub.peers() if peer.role == "agent"}
        addresses = {
            name: Holdings(exchange=told["exchange"]).address(seen[name])
            for name, told in hosts.items() if name in seen and not isinstance(told, Silence) and "exchange" in told
        }  # fmt: skip
        names = sorted(addresses) if len(addresses) > 1 else []
        nexts = dict(zip(names, names[1:] + names[:1], strict=True))
        tried = await each(names, lambda name: self._questions.told(name, "reach", {"address": addresses[nexts[name]]}))
        return {
            name: {"host": nexts[name], "address": addresses[nexts[name]], "why": told.get("why")}
            for name, told in tried.items() if not isinstance(told, Silence)
        }  # fmt: skip

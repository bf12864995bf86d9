# SPDX-License-Identifier: AGPL-3.0-or-later
"""What steps about volumes need of agents. The data of a copy goes from agent to agent."""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Mapping
from typing import Any

from odyssey.model.holdings import Holdings
from odyssey.model.snapshot import Snapshot
from odyssey.orchestrator.questions import Questions, each
from odyssey.planning.steps import CopyStep, TransactionStep
from rdmp.hub import Hub
from rdmp.rpc import RpcError

OFFER_SECONDS = 60.0
"""How long a host may take to offer a volume, which it measures, or to tell whether it could start a node."""
COPY_SECONDS = 86_400.0
"""How long a step may take. Agents end a copy that stands still much sooner."""
Told = Callable[[Mapping[str, Any]], None]


async def tell_returning(questions: Questions, tx: str, step: TransactionStep) -> None:
    """Tell agents who returns, apart from their operations: one of 0.1.1 may have to finish those."""
    nodes = step.returning
    await each(nodes, lambda host: questions.try_ask(host, "returning", {"tx": tx, "nodes": nodes[host]}))


async def copy_volumes(
    hub: Hub, questions: Questions, step: CopyStep, told: Told, state: Callable[[], Snapshot]
) -> str | None:
    """Carry out the step; returns why it failed, None if it did not.

    It ends when the source is lost: the target would wait minutes for one that hangs, while the node may be stopped.
    And it ends when it would be in vain, which is how people end it.
    """
    of_network = step.network in state().networks  # a shared volume is of none

    def futile() -> str | None:
        if step.source not in questions.agents():
            return f"the agent of {step.source} was lost"
        if of_network and step.network not in state().networks:
            return f"{step.network} was removed"
        closed = state().closed(step.target)
        return f"host {step.target}: {closed}" if closed else None

    copying = asyncio.create_task(_copy(hub, questions, step, told), name=step.title)
    lost = asyncio.create_task(hub.until(lambda: futile() is not None, COPY_SECONDS))
    try:
        await asyncio.wait([copying, lost], return_when=asyncio.FIRST_COMPLETED)
        if not copying.done():
            return futile() or f"it took more than {COPY_SECONDS:g} s"
        copying.result()
    except RpcError as error:
        return error.message
    finally:
        copying.cancel()
        lost.cancel()
    return None


async def _copy(hub: Hub, questions: Questions, step: CopyStep, told: Told) -> None:
    if step.successor is not None:
        answer = await questions.ask(step.target, "check", {"nodes": [step.successor]}, OFFER_SECONDS)
        if why := "; ".join(answer["reasons"]):
            raise RpcError("refused", f"{step.node} serves on, for it could not start on {step.target}: {why}")
    seen = next((peer.address for peer in hub.peers() if (peer.role, peer.name) == ("agent", step.source)), "")
    source = {"host": step.source, "address": Holdings(exchange=step.exchange).address(seen)}
    for name, path in step.volumes.items():
        both = {"volume": name, "final": step.final}
        offer = await questions.ask(step.source, "volume_offer", {**both, "to": step.target}, OFFER_SECONDS)
        whose = {"node": step.node, "network": step.network, "path": path}
        params = {**both, **whose, "source": source, "size": offer["size"]}
        await questions.ask(step.target, "volume_fetch", params, COPY_SECONDS, told)

# SPDX-License-Identifier: AGPL-3.0-or-later
"""Finds out which of the nodes that an agent does not know, as after the loss of its journal, do not run either."""

from __future__ import annotations

import asyncio
from collections import defaultdict
from collections.abc import Callable, Iterable, Sequence

from odyssey.model.holdings import Holdings, Needs
from odyssey.model.snapshot import Snapshot
from odyssey.model.state import NodeState
from odyssey.orchestrator.questions import Questions

AGAIN_SECONDS = 2.0
"""Between two questions to a host: nodes that run may stay unknown for days."""


class Unkept:
    """Asks beside the looks, because the answer takes Docker, which may hang."""

    def __init__(self, questions: Questions, changed: Callable[[], None]) -> None:
        """`changed` is called when nodes are found to have ended."""
        self._questions = questions
        self._changed = changed
        self._asking: dict[str, asyncio.Task[None]] = {}
        self._ended: set[NodeState] = set()  # not by name, which a successor may have

    def ended(self, state: Snapshot, unkept: Iterable[str]) -> frozenset[str]:
        """Those of `unkept` that are known not to run; their hosts are asked about the others."""
        nodes, by_host = {state.nodes[name] for name in unkept}, defaultdict(list)
        self._ended &= nodes
        for node in nodes - self._ended:
            by_host[node.host].append(node)
        self._asking = {host: task for host, task in self._asking.items() if not task.done()}
        for host in by_host.keys() - self._asking.keys():
            self._asking[host] = asyncio.create_task(self._ask(state, host, by_host[host]), name=f"unkept on {host}")
        return frozenset(node.name for node in self._ended)

    async def _ask(self, state: Snapshot, host: str, nodes: Sequence[NodeState]) -> None:
        if (told := (await self._questions.nodes([host]))[host]) is not None:
            found = {node: told["nodes"].get(node.name, {}).get("state", "absent") for node in nodes}
            ended = {node for node in nodes if found[node] == "exited"}
            if absent := [node for node in nodes if found[node] == "absent"]:
                held = (await self._questions.holdings(Needs(), [host])).get(host, Holdings())
                ended.update(node for node in absent if _has_its_data(state, node, held))
            if ended:
                self._ended |= ended
                self._changed()
        await asyncio.sleep(AGAIN_SECONDS)


def _has_its_data(state: Snapshot, node: NodeState, held: Holdings) -> bool:
    """Without that no successor starts; and the agent may be on the wrong disk or machine, while the node serves."""
    network = state.definition(node)
    if network is None:
        return True
    volumes = held.volumes or {}
    shared = {share.key for share in network.shares.values()} <= {one.network for one in volumes.values()}
    return shared and all(name in volumes for name in network.volumes(node.name).values())

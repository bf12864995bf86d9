# SPDX-License-Identifier: AGPL-3.0-or-later
"""A node goes to another host with its volumes.

Its home changes with one decision, the one that starts it there. Until then the old volumes count, whatever fails: the
deciding loop brings the node back to them. Afterwards they stay until somebody removes them.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from dataclasses import dataclass, replace
from typing import Any

from odyssey.model.faults import fault
from odyssey.model.holdings import Volume
from odyssey.model.naming import network_document, node_document, node_ordinal
from odyssey.model.platform import Network
from odyssey.model.snapshot import Snapshot
from odyssey.model.state import ADMITTED, DRAINING, STANDBY
from odyssey.planning.builder import Builder
from odyssey.planning.goals.goal import Goal
from odyssey.planning.goals.nodes import EnsureNodes, NetworkGoal
from odyssey.planning.nodes import drain, retire, start, turn
from odyssey.planning.operations import ADD, Draft
from odyssey.planning.placement import Allocator
from odyssey.planning.steps import CopyStep, PlanRefused
from odyssey.planning.volumes import other_owner, present_name

_NODE = "$.data[0].System.Network.Node"


@dataclass(frozen=True)
class HomeGoal(NetworkGoal):
    """The volumes of a node are on `host`, and so is the node if it is wanted."""

    kind = "home"
    node: str
    host: str

    def plan(self, builder: Builder) -> Iterable[str]:
        now, network = builder.now, self.existing(builder.now)
        source = self._home(now, network)
        if source == self.host:
            return ()
        volumes = self._volumes(now, network, source)
        self._require_target(now, network, volumes)
        paths = {name: volume.path for name, volume in volumes.items()}
        copy = CopyStep(self.node, network.key, paths, source, now.holdings[source].exchange or "", self.host)
        builder.wait(copy)
        builder.reason = f"it moves from {source} to {self.host}"
        node = now.nodes.get(self.node)
        phase = self._stop(builder, network)
        builder.wait(replace(copy, final=True))
        there = replace(now.holdings[self.host], volumes={**(now.volumes_of(self.host) or {}), **volumes})
        builder.now = replace(builder.now, holdings={**now.holdings, self.host: there})
        if phase is None:
            draft = Draft(f"let {self.node} find its volumes on {self.host}", ADD)
            builder.recount(draft, [network.key], {network.key: {self.node: self.host}})
            draft.adopt(self.host, self.node, volumes)
            builder.add(draft)
        else:
            made = builder.made(network.key) if node is None else builder.definition(node)
            ordinal = node_ordinal(self.platform, self.network, self.node)
            assert ordinal is not None
            start(builder, Allocator(builder.now), [(made, ordinal)], phase, copy)
        users = map(network_document, (network.key, *now.dependents(network.key)))
        return {*users, node_document(self.node), *copy.locks}

    def _home(self, now: Snapshot, network: Network) -> str:
        homes = now.networks[network.key].homes
        if not network.stateful:
            expected = "a node whose network has volumes of its own; odysseyctl host drain moves all others"
            raise PlanRefused(fault(f"{_NODE}.name", self.node, expected))
        if self.node not in homes:
            expected = f"a node of {network.key} that has volumes: {', '.join(sorted(homes)) or 'there is none'}"
            raise PlanRefused(fault(f"{_NODE}.name", self.node, expected))
        return present_name(now, self.node, homes[self.node])

    def _volumes(self, now: Snapshot, network: Network, source: str) -> dict[str, Volume]:
        """All that the node has on its host, also what its image declares. Raises PlanRefused."""
        told = now.volumes_of(source)
        volumes = {
            name: replace(volume, unfinished=False)
            for name, volume in sorted((told or {}).items())
            if volume.node == self.node and other_owner(now, source, volume, network.key) is None
        }
        if told is None:
            why = "does not answer"
        elif not now.holdings[source].exchange:
            why = "does not listen for other hosts ([agent] listen)"
        elif any(node.name == self.node for node in now.left_behind()):
            why = f"was lost, and {self.node} has not ended there yet"
        elif not volumes.keys() & set(network.volumes(self.node).values()):
            why = "does not have them any more"
        else:
            return volumes
        raise PlanRefused(fault(f"{_NODE}.name", self.node, f"its volumes within reach; {source} {why}"))

    def _require_target(self, now: Snapshot, network: Network, volumes: Mapping[str, Volume]) -> None:
        hosts = now.inventory.hosts if now.inventory is not None else {}
        if self.host not in hosts:
            raise PlanRefused(fault(f"{_NODE}.host", self.host, f"a host of the inventory: {', '.join(hosts)}"))
        told = now.volumes_of(self.host)
        older = [
            f"{self.host}/{name}" for name, one in sorted((told or {}).items())
            if one.node == self.node and not (name in volumes and one.unfinished and one.network == network.key)
        ]  # fmt: skip
        if told is None:
            why = "it does not answer"
        elif older:
            why = f"it has older ones of that node; if nobody needs them: odysseyctl volume rm {' '.join(older)}"
        elif not hosts[self.host].matches(network.labels):
            why = "its labels do not match"
        elif not (why := now.closed(self.host) or ""):
            return
        raise PlanRefused(fault(f"{_NODE}.host", self.host, f"a host that can take the volumes; {why}"))

    def _stop(self, builder: Builder, network: Network) -> str | None:
        """Let the node end if it runs; returns the phase in which it has to come back, None if nobody wants it."""
        node = builder.now.nodes.get(self.node)
        if node is not None:
            if node.phase == ADMITTED:
                turn(builder, [node], DRAINING)
                builder.notes.append(
                    f"the gap: {self.node} takes no new connection while it drains (at most {network.drain_timeout:g}"
                    " s, drain.timeout) and stops, both hosts read its volumes once to compare them, and it starts"
                )
            if node.phase != STANDBY:
                drain(builder, [node])
            retire(builder, [builder.now.nodes[self.node]])
        if self.node in builder.now.networks[network.key].returning and self.wanted(builder.now):
            return ADMITTED
        return node.phase if node is not None and node.phase != DRAINING else None

    def leaves_a_shell(self, before: Snapshot, after: Mapping[str, Mapping[str, Any]]) -> bool:
        """A node that was stopped in vain."""
        return self.node in self.admitted(before) and after.get(node_document(self.node), {}).get("phase") != ADMITTED

    def undone(self, before: Snapshot) -> Goal:
        names = tuple(self.admitted(before) & {self.node})
        return EnsureNodes(self.platform, self.network, names, self.wanted(before), hold=self.held(before))

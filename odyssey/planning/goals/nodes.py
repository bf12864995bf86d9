# SPDX-License-Identifier: AGPL-3.0-or-later
"""The goals of one network's nodes: how many, which, with what weight, and none left half-way."""

from __future__ import annotations

from abc import abstractmethod
from collections.abc import Iterable, Sequence
from dataclasses import dataclass, replace

from odyssey.model.faults import fault
from odyssey.model.naming import network_document, network_key
from odyssey.model.platform import Network
from odyssey.model.snapshot import Snapshot
from odyssey.planning.builder import Builder, store_node
from odyssey.planning.goals.goal import Goal
from odyssey.planning.nodes import grow, keep_standby, settle, shrink
from odyssey.planning.operations import ADD, Draft
from odyssey.planning.steps import PlanRefused
from odyssey.planning.targets import Target, to_count, with_nodes, without_nodes


@dataclass(frozen=True)
class NetworkGoal(Goal):
    """Base of the goals of one network."""

    platform: str
    network: str

    def existing(self, snapshot: Snapshot) -> Network:
        """The network's definition. Raises PlanRefused if there is none any more."""
        key = network_key(self.platform, self.network)
        network = snapshot.network(key)
        if network is None or key not in snapshot.networks:
            known = ", ".join(sorted(one for one in snapshot.networks if one.startswith(f"{self.platform}/")))
            expected = f"a network of platform {self.platform}: {known or 'there is none'}"
            raise PlanRefused(fault("$.data[0].System.Network.name", key, expected))
        return network

    def admitted(self, snapshot: Snapshot) -> set[str]:
        """Names of the network's admitted nodes."""
        return {node.name for node in snapshot.admitted(network_key(self.platform, self.network))}

    def wanted(self, snapshot: Snapshot) -> int:
        """How many nodes the network shall have: some may be missing, and some beyond while others are replaced."""
        state = snapshot.networks.get(network_key(self.platform, self.network))
        return state.count if state is not None else 0


@dataclass(frozen=True)
class ResizeGoal(NetworkGoal):
    """Base of the goals that say which nodes of a network are admitted."""

    @abstractmethod
    def target(self, snapshot: Snapshot, network: Network) -> Target:
        """What the network lacks, and what it has too much of."""

    def plan(self, builder: Builder) -> Iterable[str]:
        network = self.existing(builder.now)
        users = builder.now.dependents(network.key)
        settle(builder, [network.key], self.named())
        count = self.target(builder.now, network).count
        builder.counts = {network.key: count}
        groups: Sequence[Sequence[Network]] = [[network]]
        grow(builder, groups, lambda item: self.target(builder.now, item))
        shrink(builder, groups, lambda item: self.target(builder.now, item))
        settle(builder, [network.key])  # last, so that nobody waits for connections who wants more nodes
        if builder.now.networks[network.key].count != count:
            draft = Draft(f"set the count of {network.key}", ADD)
            builder.recount(draft, [network.key])
            builder.add(draft)
        keep_standby(builder, [network])
        return map(network_document, (network.key, *users))

    def named(self) -> tuple[str, ...]:
        """The nodes that shall be admitted under their names: one that still leaves has to be gone before."""
        return ()


@dataclass(frozen=True)
class ScaleGoal(ResizeGoal):
    """A network has `count` admitted nodes."""

    kind = "scale"
    count: int

    def target(self, snapshot: Snapshot, network: Network) -> Target:
        return to_count(snapshot, network, self.count)

    def undone(self, before: Snapshot) -> Goal:
        return replace(self, count=self.wanted(before))


@dataclass(frozen=True)
class EnsureNodes(ResizeGoal):
    """These nodes of a network are admitted, and `count` are wanted."""

    kind = "nodes"
    nodes: tuple[str, ...]
    count: int | None = None

    def named(self) -> tuple[str, ...]:
        return self.nodes

    def target(self, snapshot: Snapshot, network: Network) -> Target:
        count = len(self.admitted(snapshot).union(self.nodes)) if self.count is None else self.count
        return with_nodes(snapshot, network, self.nodes, count)

    def undone(self, before: Snapshot) -> Goal:
        names = tuple(name for name in self.nodes if name not in self.admitted(before))
        return EnsureAbsent(self.platform, self.network, names, self.wanted(before))


@dataclass(frozen=True)
class EnsureAbsent(ResizeGoal):
    """None of these nodes of a network is admitted, and `count` are wanted."""

    kind = "absent"
    nodes: tuple[str, ...]
    count: int | None = None

    def target(self, snapshot: Snapshot, network: Network) -> Target:
        count = len(self.admitted(snapshot).difference(self.nodes)) if self.count is None else self.count
        return without_nodes(snapshot, network, self.nodes, count)

    def undone(self, before: Snapshot) -> Goal:
        """Nodes come back under their names, but as new containers."""
        names = tuple(name for name in self.nodes if name in self.admitted(before))
        return EnsureNodes(self.platform, self.network, names, self.wanted(before))


@dataclass(frozen=True)
class WeighGoal(NetworkGoal):
    """A node has this weight; established connections stay where they are."""

    kind = "weigh"
    node: str
    weight: int

    def plan(self, builder: Builder) -> Iterable[str]:
        network = self.existing(builder.now)
        node = builder.now.nodes.get(self.node)
        if node is None or node.key != network.key:
            known = ", ".join(item.name for item in builder.now.nodes_of(network.key)) or "there is none"
            path = "$.data[0].System.Network.Node.name"
            raise PlanRefused(fault(path, self.node, f"a node of {network.key}: {known}"))
        if node.weight != self.weight:
            draft = Draft(f"weigh {node.name} {self.weight}", ADD)
            store_node(draft, replace(node, weight=self.weight))
            builder.recount(draft, [network.key])
            builder.serve(draft, "admit")
            draft.event("node.weighed", **builder.told(node), weight=self.weight)
            builder.add(draft)
        return {network_document(network.key)}

    def undone(self, before: Snapshot) -> Goal | None:
        node = before.nodes.get(self.node)
        return replace(self, weight=node.weight) if node is not None else None

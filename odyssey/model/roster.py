# SPDX-License-Identifier: AGPL-3.0-or-later
"""The machines of one pool, as they stand in a snapshot."""

from __future__ import annotations

from collections import Counter
from dataclasses import dataclass, replace
from functools import cached_property

import schemas
from odyssey.model.hosts import DRAINING, Fenced
from odyssey.model.keeping import kept
from odyssey.model.machines import Machine, Pool, PoolState
from odyssey.model.platform import Network
from odyssey.model.snapshot import Snapshot
from odyssey.model.state import NodeState


@dataclass(frozen=True)
class Roster:
    """Who of a `pool` stays, comes and goes."""

    state: Snapshot
    pool: Pool

    @classmethod
    def all(cls, state: Snapshot) -> list[Roster]:
        """One for each pool of the inventory."""
        return [cls(state, pool) for pool in state.inventory.pools.values()] if state.inventory is not None else []

    @cached_property
    def wanted(self) -> PoolState:
        """How many machines it shall have: what somebody said last, else what the inventory says."""
        said = self.state.pools.get(self.pool.name) or PoolState(self.pool.count)
        return replace(said, count=self.pool.clamp(said.count))

    @cached_property
    def subject(self) -> str:
        """Names this wish for this definition, so that what failed before speaks against no new one."""
        assert self.state.inventory is not None
        declared = self.state.inventory.document["pools"][self.pool.name]
        return f"{self.pool.name}@{schemas.mark([self.wanted.at, declared])}"

    def automatic(self, moment: float) -> bool:
        """Whether it scales by itself at a moment, in seconds since 1970."""
        return self.pool.scale is not None and not (self.wanted.hold is not None and self.wanted.hold.lasts(moment))

    @property
    def hypervisors(self) -> list[str]:
        """The hosts on which its machines may stand."""
        assert self.state.inventory is not None
        return [host.name for host in self.state.inventory.hypervisors(self.pool)]

    @cached_property
    def machines(self) -> list[Machine]:
        """All that were made, by name."""
        return [one for _, one in sorted(self.state.machines.items()) if one.pool == self.pool.name]

    @cached_property
    def booting(self) -> list[Machine]:
        """Those that are being made."""
        return [one for _, one in sorted(self.state.booting.items()) if one.pool == self.pool.name]

    @cached_property
    def displaced(self) -> list[Machine]:
        """Those on drained hypervisors that need not stay there: others take their place, all at once."""
        free = (one for one in self.machines if not one.leaving and one.name not in self.volumes)
        return [one for one in free if self.state.use(one.within).use == DRAINING]

    @cached_property
    def staying(self) -> list[Machine]:
        """Those that count. One that went with its hypervisor does not: others take its place meanwhile."""
        return [one for one in self.machines if not (one.leaving or one in self.displaced or self.gone(one))]

    @cached_property
    def leaving(self) -> list[Machine]:
        """Those that are drained, and then removed."""
        return [one for one in self.machines if one.leaving]

    @property
    def reached(self) -> bool:
        """Whether it has the machines that it shall have, and no other one comes, or goes while it answers."""
        going = any(map(self.answers, self.leaving))
        return len(self.staying) == self.wanted.count and not self.booting and not going

    def answers(self, machine: Machine) -> bool:
        """Whether the agents of a machine and of its hypervisor are connected."""
        return {machine.name, machine.within} <= self.state.present

    def gone(self, machine: Machine) -> bool:
        """Whether the hypervisor of a machine is lost, and the machine with it."""
        state, both = self.state, {machine.name, machine.within}
        if both & state.present:
            return False
        return machine.within in state.cut or any(node.host in both for node in state.fenced.values())

    def may_stay(self, machine: Machine) -> bool:
        """Whether a machine that is leaving is as good as a new one."""
        return not self.outdated(machine) and self.answers(machine)

    def outdated(self, machine: Machine) -> str | None:
        """Why another machine should take the place of this one; None if it is as wanted."""
        if machine.shape != self.pool.shape:
            return f"pool {self.pool.name} has another image or size by now"
        assert self.state.inventory is not None
        if not self.state.inventory.hosts[machine.within].matches(self.pool.on):
            return f"host {machine.within} lacks the labels that pool {self.pool.name} asks for"
        use = self.state.use(machine.within)
        return f"host {machine.within} is {use.text}" if use.use == DRAINING else None

    @cached_property
    def nodes(self) -> Counter[str]:
        """How many nodes each host has, with those that are being started."""
        return Counter(node.host for node in (*self.state.nodes.values(), *self.state.pending.values()))

    @cached_property
    def volumes(self) -> dict[str, str]:
        """The hosts on which volumes lie, each with the name of one, or of its node. A machine's disk goes with it."""
        state = self.state
        moves = {key.partition("/")[2]: "a volume that moves" for key in state.reserved if key.startswith("move/")}
        homes = {host: node for homes in state.homes().values() for node, host in sorted(homes.items())[::-1]}
        return {**moves, **{one.name: one.holds for one in self.machines if one.holds}, **homes}

    def networks(self, machine: Machine) -> list[Network]:
        """What the nodes of a machine are made from, or were when it was lost; with the site that they keep to."""
        nodes: tuple[NodeState | Fenced, ...] = (*self.state.nodes.values(), *self.state.fenced.values())
        found = map(self.state.made, sorted({node.key for node in nodes if node.host == machine.name}))
        return [kept(self.state, network) for network in found if network is not None]

    def has_successor(self, machine: Machine) -> bool:
        """Whether there is an empty machine as the pool wants them, or comes, in which its nodes may stand."""
        assert self.state.inventory is not None
        new = (one for one in (*self.staying, *self.booting) if not self.outdated(one) and not self.nodes[one.name])
        networks = self.networks(machine)
        return any(all(host.matches(one.labels) for one in networks) for host in map(self.state.inventory.host_of, new))

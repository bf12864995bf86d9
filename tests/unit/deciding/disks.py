# SPDX-License-Identifier: AGPL-3.0-or-later
"""What the volumes of shop/db hold. It follows what hosts are told to do, and never asks where the store has homes."""

from __future__ import annotations

from collections.abc import Collection, Mapping
from dataclasses import dataclass, field, replace
from typing import Any

from odyssey.model.holdings import Volume
from odyssey.model.naming import volume_name
from odyssey.model.snapshot import Snapshot

DB = "shop/db"


def version(image: str) -> int:
    return int(image.rpartition(":")[2])


def wanted_version(state: Snapshot) -> int:
    made = state.made(DB, state.rollout(DB).wanted)
    assert made is not None
    return version(made.image)


@dataclass
class Disk:
    """A volume with the last write that it holds, and the image and transaction that last ran on it."""

    writes: int = 0
    version: int = 0
    seq: int = 0
    unfinished: bool = False
    served: int = 0
    """The image that last served from it."""
    returns: bool = False
    """What its agent was told at the last stop."""
    kept: Mapping[str, Any] = field(default_factory=dict, repr=False)
    """`spec` and `seq` of the last node that was healthy on it."""
    healthy: int = 0
    """The image of that."""


@dataclass
class Disks:
    """Raises AssertionError where a promise of docs/platform.md is broken."""

    at: dict[tuple[str, str], Disk] = field(default_factory=dict)
    """By host and node."""
    writes: dict[str, int] = field(default_factory=dict)
    """By node, the last write that a client was promised."""
    owed: set[str] = field(default_factory=set)
    """The nodes that have served, and that nobody has given up."""
    dismissed: set[str] = field(default_factory=set)
    """The nodes that were not owed when they stopped last."""
    asked: int = 1
    """The image of the last apply or undo of a person."""

    def told(self, host: str) -> dict[str, Volume]:
        here = {node: disk for (where, node), disk in self.at.items() if where == host}
        return {volume_name(node): Volume(node, DB, "/data", host, disk.unfinished) for node, disk in here.items()}

    def start(self, host: str, node: str, image: str, seq: int, *, converts: bool) -> None:
        """A program converts the data as soon as it runs, long before it is healthy."""
        disk, new = self.at.setdefault((host, node), Disk()), version(image)
        assert new >= disk.version or new == self.asked, f"older image: {image} on {disk} of {node}"
        disk.version, disk.seq = new if converts else disk.version, seq

    def keep(self, host: str, spec: Mapping[str, Any]) -> None:
        disk = self.at[host, spec["node"]]
        disk.kept, disk.healthy = {"spec": spec, "seq": disk.seq}, version(spec["image"])

    def stop(self, host: str, node: str, *, returns: bool) -> None:
        self.dismissed = self.dismissed - {node} if node in self.owed else self.dismissed | {node}
        if (host, node) in self.at:
            self.at[host, node].returns = returns

    def copy(self, node: str, source: str, target: str) -> None:
        assert self.at.get((target, node), Disk(unfinished=True)).unfinished, f"written over: {node} on {target}"
        self.at[target, node] = replace(self.at[source, node], unfinished=True)

    def ask(self, number: int) -> None:
        """Whoever wants an image wants it on all data that there is by then."""
        self.asked = number
        for disk in self.at.values():
            disk.version = min(disk.version, number)

    def steer(self, before: Snapshot, state: Snapshot, *, chosen: bool) -> None:
        """After a decision, which a person has `chosen` or not."""
        old, new = before.rollout(DB), state.rollout(DB)
        done = old.safe != new.safe == new.wanted and wanted_version(state) == self.asked
        if done or (chosen and old.wanted != new.wanted):  # until it is done nodes may start as before
            self.ask(wanted_version(state))

    def follow(self, before: Snapshot, state: Snapshot, removed: Collection[str], *, own: bool) -> None:
        """After a decision; `removed` are the nodes that its caller has named. An `own` one is of the mover."""
        count = state.networks[DB].count
        if DB in before.networks and len(before.admitted(DB)) > before.networks[DB].count and not own:
            # Until odysseyd has withdrawn those that a threshold made too many, they fill any gap.
            self.owed = set(sorted({*state.networks[DB].returning, *(one.name for one in state.admitted(DB))})[:count])
            return self.write(state)
        if DB in before.networks and count < before.networks[DB].count:
            self.owed = set(sorted(self.owed.difference(removed))[:count])
        for name in {one.name for one in state.admitted(DB)} - {one.name for one in before.admitted(DB)}:
            assert name in self.owed or len(self.owed) < count, f"other data: {name} serves for one of {self.owed}"
            self.owed.add(name)
        waiting = sorted(state.networks[DB].returning.keys() - self.owed)  # a free place may go to any name
        self.owed.update(waiting[: count - len(self.owed)])
        return self.write(state)

    def write(self, state: Snapshot) -> None:
        """Clients use every node that they reach."""
        for node in (*state.admitted(DB), *state.draining(DB)):
            disk = self.at[node.host, node.name]
            assert disk.writes == self.writes.get(node.name, 0), f"stale data: {node.name} on {node.host}"
            disk.writes = self.writes[node.name] = disk.writes + 1
            disk.served = version(node.image)

# SPDX-License-Identifier: AGPL-3.0-or-later
"""What the volumes of shop/db hold. It follows what hosts are told to do, and never asks where the store has homes."""

from __future__ import annotations

from collections.abc import Collection
from dataclasses import dataclass, field, replace

from odyssey.model.holdings import Volume
from odyssey.model.naming import volume_name
from odyssey.model.platform import Share
from odyssey.model.snapshot import Snapshot

DB = "shop/db"
SHARE = Share("shop", "media")


def owner(node: str) -> str:
    return SHARE.key if node == SHARE.node else DB


def home(state: Snapshot, node: str) -> str:
    return state.homes().get(owner(node), {}).get(node, "")


def version(image: str) -> int:
    return int(image.rpartition(":")[2])


def wanted_version(state: Snapshot) -> int:
    made = state.made(DB, state.rollout(DB).wanted)
    assert made is not None
    return version(made.image)


@dataclass
class Disk:
    """A volume with the last write that it holds, and the image that last ran on it."""

    writes: int = 0
    version: int = 0
    unfinished: bool = False
    served: int = 0
    """The image that last served from it."""
    healthy: int = 0
    """The image of the last node that was healthy on it."""


@dataclass
class Disks:
    """Raises AssertionError where a promise of docs/platform.md is broken."""

    at: dict[tuple[str, str], Disk] = field(default_factory=dict)
    """By host and node."""
    writes: dict[str, int] = field(default_factory=dict)
    """By node, the last write that a client was promised. One without may go on with any volume."""
    clock: int = 0
    own: bool = True
    """Whether each node has a volume of its own; if not, one is as good as another."""
    shared: bool = False
    set_back: bool = False
    """Whether a store was taken."""
    owed: set[str] = field(default_factory=set)
    """The nodes that have served, and that nobody has given up."""
    dismissed: set[str] = field(default_factory=set)
    """The nodes that were not owed when they stopped last."""
    asked: int = 1
    """The image of the last apply or undo of a person."""

    def told(self, host: str) -> dict[str, Volume]:
        here = {node: disk for (where, node), disk in self.at.items() if where == host}
        return {volume_name(node): Volume(node, owner(node), "/data", host, it.unfinished) for node, it in here.items()}

    def of(self, node: str) -> list[str]:
        """Whose volumes a node has."""
        return [node] * self.own + [SHARE.node] * self.shared

    def real(self, node: str) -> set[str]:
        """The hosts that have all that was written to a volume."""
        whole = (at for at, disk in self.at.items() if disk.writes == self.writes.get(node) and not disk.unfinished)
        return {host for host, name in whole if name == node}

    def renew(self, host: str, node: str, present: Collection[str]) -> None:
        """A start with --new-volume is decided: that gives up only what is out of reach."""
        if node in self.writes and self.real(node).isdisjoint(present):
            assert not self.at[host, node].writes, f"not empty: {node} on {host}"
            del self.writes[node]

    def start(self, host: str, node: str, image: str, *, converts: bool) -> None:
        """A program converts the data as soon as it runs, long before it is healthy."""
        if not self.own:
            return
        disk, new = self.at.setdefault((host, node), Disk()), version(image)
        assert new >= disk.version or new == self.asked, f"older image: {image} on {disk} of {node}"
        disk.version = new if converts else disk.version

    def stop(self, node: str) -> None:
        self.dismissed = self.dismissed - {node} if node in self.owed else self.dismissed | {node}

    def copy(self, node: str, source: str, target: str) -> None:
        assert self.at.get((target, node), Disk(unfinished=True)).unfinished, f"written over: {node} on {target}"
        self.at[target, node] = replace(self.at[source, node], unfinished=True)

    def arrive(self, node: str, host: str) -> None:
        """From here on the volume that was copied is an old one."""
        (disk := self.at[host, node]).unfinished = False
        if disk.writes == self.writes.get(node):
            disk.writes = self.writes[node] = self.clock = self.clock + 1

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
        crowded = self.set_back and len(before.admitted(DB)) > before.networks[DB].count
        if not self.own or (crowded and not own):
            # Until odysseyd has withdrawn those that `--take store` made too many, they fill any gap.
            self.owed = set(sorted({*state.networks[DB].returning, *(one.name for one in state.admitted(DB))})[:count])
            return self.write(state)
        if DB in before.networks and count < before.networks[DB].count:
            hosts = state.inventory.hosts if state.inventory else {}
            staying = sorted(self.owed.difference(removed), key=lambda name: (home(before, name) not in hosts, name))
            self.owed = set(staying[:count])
        for name in {one.name for one in state.admitted(DB)} - {one.name for one in before.admitted(DB)}:
            assert name in self.owed or len(self.owed) < count, f"other data: {name} serves for one of {self.owed}"
            self.owed.add(name)
        waiting = sorted(state.networks[DB].returning.keys() - self.owed)  # a free place may go to any name
        self.owed.update(waiting[: count - len(self.owed)])
        return self.write(state)

    def write(self, state: Snapshot) -> None:
        """Clients use every node that they reach."""
        for node in (*state.admitted(DB), *state.draining(DB)):
            for name in self.of(node.name):
                disk = self.at[node.host, name]
                assert disk.writes == self.writes.get(name, disk.writes), f"stale data: {name} on {node.host}"
                disk.writes = self.writes[name] = self.clock = self.clock + 1
                disk.served = version(node.image)

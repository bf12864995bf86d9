# SPDX-License-Identifier: AGPL-3.0-or-later
"""Pools and their virtual machines, as frozen values. A machine is to a pool what a node is to a network."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import asdict, dataclass, field
from typing import Any

import schemas
from odyssey.model.thresholds import Hold

LABEL = "pool"
"""The label by which each machine tells its pool."""

RESERVED = 384
"""MiB of a machine that nodes leave to its kernel, its Docker engine and its agent."""


def machine_nic(number: int) -> str:
    """What a machine calls the NIC that hangs on the attachment of its hypervisor with this number, from 0."""
    return f"nic{number}"


@dataclass(frozen=True, slots=True)
class Shape:
    """What a machine is made from: the path of an `image` on its hypervisor, CPUs, MiB of memory and GiB of disk."""

    image: str
    cpus: int
    memory: int
    disk: int

    @classmethod
    def parse(cls, document: Mapping[str, Any]) -> Shape:
        """Parse those fields of a pool or a machine."""
        return cls(document["image"], int(document["cpus"]), int(document["memoryMiB"]), int(document["diskGiB"]))

    def document(self) -> dict[str, Any]:
        """Those fields."""
        return {"image": self.image, "cpus": self.cpus, "memoryMiB": self.memory, "diskGiB": self.disk}


@dataclass(frozen=True, slots=True)
class PoolScale:
    """A pool that scales by itself has `min` to `max` machines; the times are seconds, as for thresholds."""

    min: int
    max: int
    up_after: float
    down_after: float


@dataclass(frozen=True, slots=True)
class Pool:
    """A pool of the inventory.

    Each machine holds `nodes` at most, has `labels` beside those of its hypervisor, stands on one with the labels
    `on`, and has `deadline` seconds to join.
    """

    name: str
    shape: Shape
    count: int
    nodes: int
    labels: Mapping[str, str]
    on: Mapping[str, str]
    deadline: float
    scale: PoolScale | None

    @classmethod
    def parse(cls, name: str, document: Mapping[str, Any]) -> Pool:
        """Parse an entry of ``pools`` that the schema ``inventory`` accepts."""
        whole, scale = {**schemas.defaults("inventory", "pool"), **document}, None
        if "scale" in document:
            said = {**schemas.defaults("inventory", "poolScale"), **document["scale"]}
            scale = PoolScale(int(said["min"]), int(said["max"]), said["upAfter"], said["downAfter"])
        on = whole.get("placement", {}).get("labels", {})
        labels = {**whole.get("labels", {}), LABEL: name}
        count, nodes = int(whole["count"]), int(whole["nodes"])
        return cls(name, Shape.parse(whole), count, nodes, labels, on, whole["deadline"], scale)

    def clamp(self, count: int) -> int:
        """The nearest number of machines that the pool may have."""
        return count if self.scale is None else max(self.scale.min, min(self.scale.max, count))


@dataclass(frozen=True, slots=True)
class PoolState:
    """How many machines a pool shall have, since `at` (RFC 3339) and by the word of `by`. `hold` may have ended.

    Where it has grown for nodes, `planned` has the hypervisor of each machine for them: not on all would they fit.
    """

    count: int
    hold: Hold | None = None
    planned: Mapping[str, str] = field(default_factory=dict, compare=False)
    at: str = field(default="", compare=False)
    by: str = field(default="", compare=False)

    @classmethod
    def parse(cls, document: Mapping[str, Any]) -> PoolState:
        """Parse the document ``pool/<name>``."""
        hold = Hold(**document["hold"]) if document.get("hold") else None
        return cls(document["count"], hold, document["planned"], document["at"], document["by"])

    def document(self) -> dict[str, Any]:
        """The document ``pool/<name>``."""
        return asdict(self)


@dataclass(frozen=True, slots=True)
class Machine:
    """A virtual machine `within` a hypervisor, and a host of its own name. One that is `leaving` is being drained.

    `holds` is a volume that it named when it was about to go, and of which the state did not know.
    """

    name: str
    pool: str
    within: str
    shape: Shape
    leaving: bool = False
    holds: str = ""

    @classmethod
    def parse(cls, document: Mapping[str, Any]) -> Machine:
        """Parse the document ``machine/<name>``, or what its hypervisor was told."""
        names = document["machine"], document["pool"], document["within"]
        return cls(*names, Shape.parse(document), document.get("leaving", False), document.get("holds", ""))

    def document(self) -> dict[str, Any]:
        """The document ``machine/<name>``."""
        said = {name: value for name, value in (("leaving", self.leaving), ("holds", self.holds)) if value}
        return {"machine": self.name, "pool": self.pool, "within": self.within, **self.shape.document(), **said}

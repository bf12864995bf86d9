# SPDX-License-Identifier: AGPL-3.0-or-later
"""Whom nodes keep dialling without an answer, and where they listen. Whether that fits is for odysseyd to say.

A switch counts what it drops by network at best, and the node's own kernel knows address and port. It is looked at now
and then, and told only to whoever asks: so a node causes no more work by dialling more.
"""

from __future__ import annotations

import asyncio
import logging
import random
from collections.abc import Collection, Mapping
from dataclasses import dataclass, field
from typing import Any

from agents.driver import HostDriver, NodeError
from agents.spec import Committed
from agents.table import NodeTable

PAUSE = (2.0, 4.0)
"""Seconds between two looks, by chance: a program that dials in a rhythm must not always fall between them."""
LOOKS = 4
"""At so many looks a node has to wait for the same target until that is told, or listen on the same ports."""
QUIET_SECONDS = 45.0
"""A target is forgotten for which it has not waited so long."""
TARGETS = 16
"""That are kept of one node, and the ports that are told; the schema agent-observation allows no more."""

Target = tuple[str, int]
"""An address and a TCP port."""

_log = logging.getLogger(__name__)


@dataclass(frozen=True, slots=True)
class Waits:
    """Of one node by target: at how many looks it waited, and when last. `listed` are the addresses that it knew."""

    targets: Mapping[Target, tuple[int, float]] = field(default_factory=dict)
    listed: frozenset[str] = frozenset()

    def after(self, found: Collection[Target], now: float, listed: frozenset[str] = frozenset()) -> Waits:
        """With one more look. Those that were seen most often stay, then the latest."""
        kept = {target: seen for target, seen in self.targets.items() if now - seen[1] < QUIET_SECONDS}
        gone = self.listed - listed  # to have waited for a neighbour that hung is not to dial a former one
        kept = {target: seen for target, seen in kept.items() if target[0] not in gone}
        kept |= {target: (kept.get(target, (0,))[0] + 1, now) for target in found}
        return Waits(dict(sorted(kept.items(), key=lambda item: (item[1], item[0]), reverse=True)[:TARGETS]), listed)

    def lasting(self) -> list[Target]:
        """Those that are worth telling."""
        return sorted(target for target, (looks, _) in self.targets.items() if looks >= LOOKS)


class Dials:
    """Looks at one committed node after the other."""

    def __init__(self, driver: HostDriver, table: NodeTable) -> None:
        self._driver = driver
        self._table = table
        self._waits: dict[tuple[str, ...], Waits] = {}
        self._listens: dict[tuple[str, ...], tuple[frozenset[Target] | None, int]] = {}  # and for how many looks
        self._warned = False

    async def run(self) -> None:
        """Look for ever; run it as a task."""
        while True:
            await asyncio.sleep(random.uniform(*PAUSE))
            await self.look()

    async def look(self) -> None:
        """Look at all once."""
        waits, listens = {}, {}
        for node in filter(None, map(self._table.wanted, self._table.names())):
            (found, ports), key = await self._sockets(node.spec.node), _key(node)
            waits[key] = self._waits.get(key, Waits()).after(found, asyncio.get_running_loop().time(), _listed(node))
            before, looks = self._listens.get(key, (None, 0))
            listens[key] = ports, looks + 1 if ports == before else 1
        self._waits, self._listens = waits, listens

    async def _sockets(self, name: str) -> tuple[Collection[Target], frozenset[Target] | None]:
        try:
            return await self._driver.unanswered(name), await self._driver.listening(name)
        except NodeError as error:
            if not self._warned:
                _log.warning("whom node %s dials cannot be seen, which is told once: %s", name, error.reason)
            self._warned = True
            return (), None

    def told(self, node: Committed) -> Mapping[str, Any]:
        """Its part of what is observed of a node."""
        key = _key(node)
        told: dict[str, Any] = {}
        if lasting := self._waits.get(key, Waits()).lasting():
            told["unanswered"] = [{"address": address, "port": port} for address, port in lasting]
        sockets, looks = self._listens.get(key, (None, 0))
        if sockets is not None and looks >= LOOKS and len(ports := {port for _, port in sockets}) <= TARGETS:
            told["listening"] = sorted(ports)
            own = node.spec.attachment.address, node.spec.attachment.address6
            if narrow := ports - {port for address, port in sockets if address not in own}:
                told["ownAddressOnly"] = sorted(narrow)
        return told


def _listed(node: Committed) -> frozenset[str]:
    """The addresses of the nodes that it depends on."""
    others = (one for needed in node.spec.neighbours.get("dependencies", {}).values() for one in needed["nodes"])
    return frozenset(one[family] for one in others for family in ("address", "address6") if family in one)


def _key(node: Committed) -> tuple[str, ...]:
    """Counting begins anew for another node of the name, or with other ports: what it waited for may have been open."""
    file = node.spec.neighbours
    ports = sorted(f"{name} {one.get('ports')}" for name, one in file.get("dependencies", {}).items())
    return (node.spec.node, node.tx, str(file.get("peers", {}).get("ports")), *ports)

# SPDX-License-Identifier: AGPL-3.0-or-later
"""Which switch of the inventory a connection is, and why others are turned away."""

from __future__ import annotations

import logging
import math
import time
from collections.abc import Callable, Mapping
from dataclasses import dataclass
from typing import Any

from controller.intent.fabric import Inventory

Publish = Callable[[str, Mapping[str, Any]], None]
_log = logging.getLogger(__name__)
REFUSED_AGAIN_SECONDS = 60.0
LATELY = 20
"""Refusals that one answer names."""


@dataclass(frozen=True, slots=True)
class Mistaken:
    """Why a connection is not the switch that it says it is, and which switch of the inventory misses it."""

    switch: str
    reason: str


def mistaken(inventory: Inventory | None, name: str, datapath_id: int) -> Mistaken | None:
    """Compare the ``name`` in a certificate and a datapath id with the inventory; None where they do not contradict it.

    What the inventory does not know at all may be named by the next one.
    """
    switches = {} if inventory is None else inventory.switches
    declared = switches.get(name)
    if declared is not None and declared.datapath_id == datapath_id:
        return None
    owner = next((one.name for one in switches.values() if one.datapath_id == datapath_id), None)
    if owner is None:
        if declared is None:
            return None
        says = f"switch {name} says that its datapath id is {datapath_id:016x}"
        return Mistaken(name, f"{says}; the inventory says {declared.datapath_id:016x}: change one of them")
    shows = f"the switch with the datapath id {datapath_id:016x} shows a certificate for {name}"
    remedy = f"`odysseyctl ca issue switch {owner} --out DIR` makes the right one"
    if declared is not None:
        remedy += f", or if it is {name}, give it the datapath id {declared.datapath_id:016x}"
    return Mistaken(owner, f"{shows}, and the inventory calls it {owner}; {remedy}")


def bare(address: str) -> str:
    """The address in ``sw1 (192.0.2.21``, which is that of a channel without its port; any other as it is."""
    return address.rpartition("(")[2]


class Admission:
    """Remembers and tells who was turned away."""

    def __init__(self, publish: Publish) -> None:
        self._publish = publish
        self._told: dict[tuple[str, str], float] = {}  # when a reason was last told of an address
        self._why: dict[str, tuple[float, str]] = {}  # when and why a connection of a switch was last refused

    def refuse(self, address: str, reason: str, switch: str | None = None) -> None:
        """Tell that a connection was turned away; a switch tries again every second, which is told once in a while.

        ``switch`` is the switch of the inventory that misses it, None where nobody knows.
        """
        now, about = time.monotonic(), (address.rpartition(":")[0], reason)
        if switch is not None:
            self._why[switch] = now, reason
        self._told = {told: when for told, when in self._told.items() if now - when < REFUSED_AGAIN_SECONDS}
        if about not in self._told:
            self._told[about] = now
            _log.warning("connection from %s refused: %s", address, reason)
            self._publish("switch.refused", {"address": address, "reason": reason})

    def admitted(self, switch: str, address: str) -> None:
        """Forget why a switch was refused: if it is missed again, that has another cause."""
        self._why.pop(switch, None)
        self._told = {about: when for about, when in self._told.items() if bare(about[0]) != address}

    def lately(self) -> dict[str, dict[str, str]]:
        """Return, by address, who was turned away within the last minutes, and why at last."""
        now = time.monotonic()  # one that keeps trying is told, and so noted, only once in a while
        fresh = [about for about, when in self._told.items() if now - when < 2 * REFUSED_AGAIN_SECONDS]
        named = ((bare(address), reason) for address, reason in fresh[-LATELY:])
        return {address: {"address": address, "reason": reason} for address, reason in named}

    def why(self, switch: str) -> str | None:
        """Return why a switch is refused; None where it was not of late."""
        when, reason = self._why.get(switch, (-math.inf, ""))
        return reason if time.monotonic() - when < REFUSED_AGAIN_SECONDS else None

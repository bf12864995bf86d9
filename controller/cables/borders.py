# SPDX-License-Identifier: AGPL-3.0-or-later
"""Whether the peer of a border is there, and has the MAC address that the inventory says.

No entry leads its frames to the controller, and a TCAM has no room for one. So it is sent a burst of ARP requests
(RFC 826), and the counters of the ports tell whether as many frames come back. Other traffic can hide a fault, and
never feigns one.
"""

from __future__ import annotations

import asyncio
import struct
from typing import Literal

from controller.cables.hearing import SMALLEST_FRAME, received, send
from controller.entries.flows import ETH_ARP
from controller.intent.fabric import Border
from controller.switches.switches import Switches

BURST = 12
PAUSE = 0.5  # seconds for the answers, and for a switch to count them
BROADCAST = (1 << 48) - 1
Peer = Literal["answers", "other MAC", "silent", "unknown"]


async def peer_of(switches: Switches, fabric_mac: int, border: Border) -> Peer:
    """Ask at the MAC address of the inventory; if nothing comes, ask everybody."""
    ports = {port for port in border.ports if switches.connection(port.switch) is not None}
    outcomes: tuple[tuple[int, Peer], ...] = ((border.peer_mac, "answers"), (BROADCAST, "other MAC"))
    for destination, outcome in outcomes:
        if not (before := await received(switches, ports)):
            return "unknown"
        for port in ports:
            await send(switches, port.switch, [(port.number, request(fabric_mac, border, destination))] * BURST)
        await asyncio.sleep(PAUSE)
        after = await received(switches, ports)
        if 2 * sum(after[port] - before[port] for port in before.keys() & after.keys()) > BURST:
            return outcome
    return "silent"


def request(fabric_mac: int, border: Border, destination: int) -> bytes:
    """The gateway's question for the peer's address."""
    source = fabric_mac.to_bytes(6, "big")
    tag = b"" if border.vlan is None else struct.pack("!HH", 0x8100, border.vlan)
    arp = struct.pack("!HHHBBH", ETH_ARP, 1, 0x0800, 6, 4, 1)
    addresses = source + border.gateway.packed + bytes(6) + border.peer_address.packed
    return (destination.to_bytes(6, "big") + source + tag + arp + addresses).ljust(SMALLEST_FRAME, b"\0")

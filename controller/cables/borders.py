# SPDX-License-Identifier: AGPL-3.0-or-later
"""Whether the peer of a border is there, and has the MAC address that the inventory says.

No entry leads its frames to the controller, and a TCAM has no room for one. So it is sent a burst of ARP requests
(RFC 826), and the counters of the ports tell whether as many frames come back. Other traffic can hide a fault; to
feign one it would have to come and go in step with the questions, twice.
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
    """Ask at the MAC address of the inventory, and everybody, in turns: late answers must not look like a fault."""
    ports = {port for port in border.ports if switches.connection(port.switch) is not None}

    async def answers(destination: int) -> bool:
        before = await received(switches, ports)
        for port in ports:
            await send(switches, port.switch, [(port.number, request(fabric_mac, border, destination))] * BURST)
        await asyncio.sleep(PAUSE)
        after = await received(switches, ports)
        return 2 * sum(after[port] - before[port] for port in before.keys() & after.keys()) > BURST

    if not ports:
        return "unknown"
    elsewhere = []
    for _ in range(2):
        if await answers(border.peer_mac):
            return "answers"
        elsewhere.append(await answers(BROADCAST))
    return "other MAC" if all(elsewhere) else "silent"


def request(fabric_mac: int, border: Border, destination: int) -> bytes:
    """The gateway's question for the peer's address."""
    source = fabric_mac.to_bytes(6, "big")
    tag = b"" if border.vlan is None else struct.pack("!HH", 0x8100, border.vlan)
    arp = struct.pack("!HHHBBH", ETH_ARP, 1, 0x0800, 6, 4, 1)
    addresses = source + border.gateway.packed + bytes(6) + border.peer_address.packed
    return (destination.to_bytes(6, "big") + source + tag + arp + addresses).ljust(SMALLEST_FRAME, b"\0")

# SPDX-License-Identifier: AGPL-3.0-or-later
"""Count a node's TCP connections from the text of /proc/<pid>/net/tcp and tcp6. Pure.

Counted is what may still carry data: ESTABLISHED, SYN_SENT, SYN_RECV, FIN_WAIT1, FIN_WAIT2 (while a process holds the
socket), CLOSE_WAIT, LAST_ACK and CLOSING. Not counted: LISTEN, TIME_WAIT, CLOSE, an orphaned FIN_WAIT2, and what stays
inside the node (loopback, and its own address on both sides, as of the health check).
Format: Documentation/networking/proc_net_tcp.rst; state numbers: include/net/tcp_states.h.
"""

from __future__ import annotations

import ipaddress
import re
import struct
from collections import Counter
from collections.abc import Collection, Set
from dataclasses import dataclass
from functools import cache

_LISTEN = 0x0A
_FIN_WAIT2 = 0x05
_OPEN = frozenset({0x01, 0x02, 0x03, 0x04, _FIN_WAIT2, 0x08, 0x09, 0x0B, 0x0C})
_LINE = re.compile(r": (\w+):(\w+) (\w+):\w+ (\w+)(?: +\S+){5} +(\d+)")
"""Local address and port, remote address, state and, five columns on, the inode."""


@dataclass(frozen=True, slots=True)
class Connections:
    """Open connections of one node; `inbound` ones came to a port that it listens on."""

    inbound: int = 0
    outbound: int = 0
    listening: frozenset[int] = frozenset()


def count(tables: str, known: Set[int] = frozenset(), peers: Collection[str] = ()) -> Connections:
    """Count the connections in the text of both tables, without those of `peers`, which are addresses.

    `known` are ports that the node listened on before: a draining server closes its listener first.
    """
    ignored = {ipaddress.ip_address(text) for text in peers}
    listening: set[int] = set()
    alike: Counter[tuple[str, str, int]] = Counter()
    for local, port, remote, state, inode in (line.groups() for line in _LINE.finditer(tables)):
        number = int(state, 16)
        if number == _LISTEN:
            listening.add(int(port, 16))
        elif number in _OPEN and not (number == _FIN_WAIT2 and inode == "0"):
            alike[local, remote, int(port, 16)] += 1
    # A busy server has tens of thousands of lines, and few addresses in them: each is read once.
    address = cache(_address)
    inbound = outbound = 0
    for (local, remote, port), many in alike.items():
        here, there = address(local), address(remote)
        if here.is_loopback or there.is_loopback or here == there or there in ignored:
            continue
        if port in listening or port in known:
            inbound += many
        else:
            outbound += many
    return Connections(inbound, outbound, frozenset(listening))


def _address(text: str) -> ipaddress.IPv4Address | ipaddress.IPv6Address:
    """Read `0100007F`: 32 bit words in the byte order of the machine."""
    packed = b"".join(struct.pack("=I", int(text[at : at + 8], 16)) for at in range(0, len(text), 8))
    number = ipaddress.ip_address(packed)
    return (number.ipv4_mapped or number) if isinstance(number, ipaddress.IPv6Address) else number

# SPDX-License-Identifier: AGPL-3.0-or-later
"""Finds a NIC at which LLDP arrives, but not what is meant for nodes: IP packets to other MAC addresses than its own.

Health checks run inside a node and cannot see that.  So a switch port sends such a packet, the beacon, before each
announcement.  A packet socket of one protocol gets it behind XDP, tc and nftables' ingress hook, as a macvlan would
(`__netif_receive_skb_core`, net/core/dev.c).
"""

from __future__ import annotations

import contextlib
import ctypes
import socket
import struct

from rdmp.lldp import BEACON_MAC

MISS_LIMIT = 3  # announcements in a row without a beacon
MISS_SECONDS = 5.0  # and from the first to the last of them: an agent that was busy reads many at once
READ_LIMIT = 256  # beacons that are read in a row
_ETH_P_IP, _SO_ATTACH_FILTER = 0x0800, 26  # linux/if_ether.h, asm-generic/socket.h
_SOL_PACKET, _PACKET_ADD_MEMBERSHIP, _PACKET_MR_UNICAST = 263, 1, 3  # linux/if_packet.h
_LOAD_WORD, _JUMP_IF_EQUAL, _RETURN = 0x20, 0x15, 0x06  # linux/bpf_common.h
# Keeps the traffic of nodes in the kernel: their addresses begin otherwise.
_FILTER = (
    (_LOAD_WORD, 0, 0, 0),
    (_JUMP_IF_EQUAL, 0, 1, int.from_bytes(BEACON_MAC[:4])),
    (_RETURN, 0, 0, 1),
    (_RETURN, 0, 0, 0),
)


class BeaconEar:
    """Listens for beacons on one NIC; must be made in the host's network namespace. Raises OSError."""

    def __init__(self, name: str, index: int) -> None:
        self.lost = False
        """Beacons are sent, and none arrives."""
        self.arrived = False
        """The last one did."""
        self._missed = 0
        self._since = 0.0
        program = ctypes.create_string_buffer(b"".join(struct.pack("HBBI", *line) for line in _FILTER))
        attached = struct.pack("HP", len(_FILTER), ctypes.addressof(program))
        address = struct.pack("=IHH8s", index, _PACKET_MR_UNICAST, len(BEACON_MAC), BEACON_MAC)
        self._socket = socket.socket(socket.AF_PACKET, socket.SOCK_RAW | socket.SOCK_NONBLOCK, 0)
        try:
            self._socket.setsockopt(socket.SOL_SOCKET, _SO_ATTACH_FILTER, attached)
            self._socket.setsockopt(_SOL_PACKET, _PACKET_ADD_MEMBERSHIP, address)
            self._socket.bind((name, _ETH_P_IP))
        except OSError:
            self._socket.close()
            raise

    def close(self) -> None:
        """Stop listening."""
        self._socket.close()

    def expect(self, now: float) -> None:
        """Look for the beacon of which an announcement has just told; `now` in monotonic seconds."""
        if not self._missed:
            self._since = now
        self._missed += 1
        with contextlib.suppress(OSError):  # no more is there, or the NIC was down
            for _ in range(READ_LIMIT):
                self._socket.recv(1)
                self._missed = 0
        self.arrived = not self._missed
        self.lost = self._missed >= MISS_LIMIT and now - self._since >= MISS_SECONDS

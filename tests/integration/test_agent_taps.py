# SPDX-License-Identifier: AGPL-3.0-or-later
"""Which frames the macvtap of a machine takes, in a network namespace of the real kernel."""

from __future__ import annotations

import asyncio
import socket
from collections.abc import Iterator
from pathlib import Path

import pytest

from agents.libvirt import taps
from agents.libvirt.domain import Identity, Spec
from agents.namespace import Namespace
from schemas import ONLY_ANSWERS
from tests.integration.agent_wire import ETHERTYPE_ALL
from tests.integration.unshared import unshared

FABRIC, STRANGER = 0x02FA00000001, 0x02CC00000001


@pytest.fixture
def hypervisor() -> Iterator[Namespace]:
    yield from unshared("ip link add eth0 up type veth peer name switch; ip link set switch up")


async def test_a_machine_gets_all_that_switches_deliver(hypervisor: Namespace) -> None:
    who, spec = Identity("test", "vm", "t1"), Spec(Path(), 1, 1, 1, ("eth0",), FABRIC.to_bytes(6).hex(":"), 1500)

    def senders() -> set[int]:
        asyncio.run(taps.make(who, spec, 0))
        with socket.socket(socket.AF_PACKET, socket.SOCK_RAW) as wire:
            wire.bind((who.tap(0), ETHERTYPE_ALL))
            wire.settimeout(30)
            for mac in (STRANGER, ONLY_ANSWERS, FABRIC):
                wire.sendto(bytes.fromhex(f"0200ac101403 {mac:012x} 8100 0078 0800") + bytes(46), ("switch", 0))
            return {int.from_bytes(wire.recv(100)[6:12]) for _ in range(2)}

    assert await hypervisor.run(senders) == {ONLY_ANSWERS, FABRIC}

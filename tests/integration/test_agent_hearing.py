# SPDX-License-Identifier: AGPL-3.0-or-later
"""What an agent hears on the host's NICs, and tells of them: carrier, LLDP and beacons."""

from __future__ import annotations

import asyncio
import base64
import os
from typing import Any
from unittest.mock import patch

import pytest

from agents import beacon
from controller.cables import hearing
from rdmp import lldp
from tests.integration.agent_support import (
    HOST,
    Agent,
    DockerHost,
    heard,
    run,
    until_heard,
)
from tests.integration.agent_wire import Wire
from tests.unit.controller.test_controller_liveness import inventory
from tests.unit.rdmp.lldp_frames import frame, switch_port, tlv
from tests.waiting import until

pytest_plugins = ["tests.integration.agent_fixtures"]


async def test_mtu_and_carrier_of_each_nic_are_told(host: DockerHost, watching: Agent) -> None:
    run("ip", "-n", HOST, "link", "set", "eth1", "mtu", "9000")
    host.set_wire(1, "down")
    try:
        await until(lambda: "NO-CARRIER" in run("ip", "-n", HOST, "link", "show", "eth1"))
        told = await heard(watching, "eth1")
        assert (told["mtu"], told["up"], told["carrier"]) == (9000, True, False)
        assert (await heard(watching))["carrier"] is True
    finally:
        host.set_wire(1, "up")
        run("ip", "-n", HOST, "link", "set", "eth1", "mtu", "1500")


async def test_the_switch_port_at_the_other_end_is_told(host: DockerHost, watching: Agent) -> None:
    wire = Wire(0)
    signature = bytes(range(40))
    small = switch_port(0x1234, 7, ttl=60, signature=signature)
    wire.send(small)
    await until_heard(watching, lambda nic: nic["lldp"] is not None)
    told = (await heard(watching))["lldp"]
    assert 0 <= told.pop("heard") < 60
    signed = base64.b64encode(signature).decode()
    assert told == {"datapathId": "0000000000001234", "port": 7, "bytes": len(small), "signature": signed}
    assert (await heard(watching, "eth1"))["lldp"] is None
    # A malformed frame and one of another device change nothing.
    wire.send(switch_port(0x1234, 7, ttl=60, signature=b"short"))
    wire.send(frame(tlv(1, b"\x04" + bytes(6)), tlv(2, b"\x05Gi0/1"), tlv(3, b"\x00\x78"), tlv(0, b"")))
    await until_heard(watching, lambda nic: (nic["lldpMalformed"], nic["lldpForeign"]) == (1, 1))
    assert (await heard(watching))["lldp"]["port"] == 7
    wire.send(switch_port(0x1234, 7, ttl=0, signature=signature))
    await until_heard(watching, lambda nic: nic["lldp"] is None)
    wire.close()


async def test_a_filter_that_drops_ip_is_told(watching: Agent, monkeypatch: pytest.MonkeyPatch) -> None:
    """cilium 45719: LLDP and health checks passed, and no request did."""
    wire, ours = Wire(0, lldp.ETHERTYPE), hearing.beacon(inventory())

    async def is_lost(packet: bytes, *, said: bool = True) -> Any:
        for _ in range(beacon.MISS_LIMIT + 1):
            wire.send(packet)
            wire.send(lldp.Announcement(1, 1, signature := os.urandom(40), ttl=60, beacon=said).frame(ours[6:12]))
            await wire.frame(signature)
        return (await heard(watching))["beaconsLost"]

    of_a_node = b"\x02\x00" + ours[2:]
    monkeypatch.setattr(beacon, "MISS_SECONDS", 3600)
    assert not await is_lost(of_a_node), "announcements that were queued prove nothing"
    monkeypatch.setattr(beacon, "MISS_SECONDS", 0)
    assert await is_lost(of_a_node)
    assert not await is_lost(of_a_node, said=False), "an older controller sends none"
    assert not await is_lost(ours)
    run("tc", "-n", HOST, "qdisc", "add", "dev", "eth0", "clsact")
    try:
        drop = ("protocol", "ip", "bpf", "da", "bytecode", "1,6 0 0 2")  # returns TC_ACT_SHOT
        run("tc", "-n", HOST, "filter", "add", "dev", "eth0", "ingress", *drop)
        assert await is_lost(ours)
    finally:
        run("tc", "-n", HOST, "qdisc", "del", "dev", "eth0", "clsact")
        wire.close()


async def test_a_nic_that_drops_ip_answers_only_if_no_other_carries(
    watching: Agent, monkeypatch: pytest.MonkeyPatch
) -> None:
    wires, ours = [Wire(number, lldp.ETHERTYPE) for number in (0, 1)], hearing.beacon(inventory())
    monkeypatch.setattr(beacon, "MISS_SECONDS", 0)

    async def answers(nic: int, *, arrives: bool, answered: bool = True) -> bool:
        """Whether the last of several announcements is answered."""
        ear = watching.driver._nics._ears[f"eth{nic}"]
        for _ in range(beacon.MISS_LIMIT + 1):
            if arrives:
                wires[nic].send(ours)
            said = lldp.Announcement(nic, 1, os.urandom(40), ttl=60, answered=answered, beacon=True)
            with patch.object(lldp, "answer", wraps=lldp.answer) as answer:
                wires[nic].send(said.frame(ours[6:12]))
                await until(lambda: ear._last is not None and ear._last[0].signature == said.signature)  # noqa: B023
        return answer.called

    assert await answers(1, arrives=False) and await answers(0, arrives=False), "a filter of beacons alone"
    assert await answers(1, arrives=True, answered=False) and await answers(0, arrives=False), "the other is not heard"
    assert await answers(1, arrives=True) and not await answers(0, arrives=False)
    assert await answers(0, arrives=True)
    for wire in wires:
        wire.close()


async def test_it_is_logged_once_that_no_beacon_can_be_heard(watching: Agent, caplog: pytest.LogCaptureFixture) -> None:
    wire = Wire(0, lldp.ETHERTYPE)
    with patch("agents.nics.BeaconEar", side_effect=OSError("no descriptor")):
        for signature in (os.urandom(40), os.urandom(40)):
            wire.send(lldp.Announcement(1, 1, signature, ttl=60, beacon=True).frame(lldp.BEACON_MAC))
            await wire.frame(signature)
    wire.close()
    assert caplog.text.count("eth0 cannot be listened on for beacons") == 1


async def test_the_largest_frame_is_told_until_another_port_speaks(host: DockerHost, watching: Agent) -> None:
    wire = Wire(0)
    wire.send(switch_port(1, 1, ttl=60).ljust(1514, b"\0"))
    wire.send(switch_port(1, 1, ttl=60))
    await until_heard(watching, lambda nic: nic["lldp"] is not None)
    await asyncio.sleep(0.2)
    assert (await heard(watching))["lldp"]["bytes"] == 1514
    wire.send(switch_port(1, 2, ttl=60))
    await until_heard(watching, lambda nic: nic["lldp"]["port"] == 2)
    assert (await heard(watching))["lldp"]["bytes"] == 60
    wire.close()


async def test_what_was_heard_ends_with_the_carrier_and_comes_again(host: DockerHost, watching: Agent) -> None:
    wire = Wire(0)
    wire.send(switch_port(1, 1, ttl=60))
    await until_heard(watching, lambda nic: nic["lldp"] is not None)
    host.set_wire(0, "down")
    await until_heard(watching, lambda nic: not nic["carrier"])
    assert (await heard(watching))["lldp"] is None
    host.set_wire(0, "up")
    await until_heard(watching, lambda nic: nic["carrier"])
    # Another cable was plugged in: what the old one said does not count.
    assert (await heard(watching))["lldp"] is None
    wire.seen()  # the socket tells once that its NIC was down
    wire.send(switch_port(2, 9, ttl=60))
    await until_heard(watching, lambda nic: nic["lldp"] is not None and nic["lldp"]["port"] == 9)
    wire.close()


async def test_a_nic_that_was_replaced_is_listened_on_again(host: DockerHost, watching: Agent) -> None:
    host.uncable()
    await until(lambda: not watching.driver._nics._ears)
    host.cable()
    await until(lambda: len(watching.driver._nics._ears) == 2)
    wire = Wire(0)
    wire.send(switch_port(3, 3, ttl=60))
    await until_heard(watching, lambda nic: nic["lldp"] is not None)
    wire.close()


async def test_a_flood_is_read_no_faster_than_allowed(
    host: DockerHost, watching: Agent, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("agents.nics.FRAME_PAUSE", 3600.0)
    wire = Wire(0)
    for _ in range(2000):
        wire.send(switch_port(1, 1, ttl=60, signature=b"short"))
    await until_heard(watching, lambda nic: nic["lldpMalformed"] > 0)
    await asyncio.sleep(0.2)
    assert (await heard(watching))["lldpMalformed"] == 1
    wire.close()

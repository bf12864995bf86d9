# SPDX-License-Identifier: AGPL-3.0-or-later
"""First packets to a service without members, on real Open vSwitch."""

from __future__ import annotations

import asyncio
import re
import socket
import time
from ipaddress import IPv4Address
from typing import Any

from controller.compile.evaluate import ip_packet
from controller.entries.addresses import IPV4, parse_mac
from controller.entries.flows import PROTO_TCP, PROTO_UDP, TCP_ACK, TCP_SYN, VLAN_PRESENT
from controller.intent.fabric import SwitchPort
from controller.profiles.openvswitch.services import WAKE_BURST, WAKE_METERS, WAKE_RATE
from tests.integration.controller_harness import Controller
from tests.integration.controller_support import connect, echo, server
from tests.integration.service_world import NODES, SERVICE, SERVICE6, binding, intent, service
from tests.integration.tagged_frames import Cables
from tests.unit.controller import samples
from tests.waiting import PATIENCE

pytest_plugins = ["tests.integration.controller_fixtures", "tests.integration.service_world"]

EDGE, H1, H2, H3 = (SwitchPort("sw1", number) for number in (201, 1, 2, 3))
ENDS = {EDGE: ("edge", "edge0"), H1: ("h1", "eth0"), H2: ("h2", "eth0"), H3: ("h3", "eth0")}
ASLEEP = {"service/shop/app": service([]) | {"wakes": True}, "binding/app-2": binding("app-2", "standby")}
AWAKE = {"service/shop/app": service(["app-2"] * 2) | {"wakes": True}, "binding/app-2": binding("app-2")}
DB = "172.16.30.1"


def two_asleep() -> dict[str, Any]:
    return intent([]) | ASLEEP | {"service/shop/db": {"network": "shop/db", "address": DB, "slots": [], "wakes": True}}


def syn(sender: str, target: str = SERVICE, **fields: int) -> dict[str, int]:
    address = samples.EDGE_CLIENT if sender == "edge" else NODES[sender][1]
    mac = samples.EDGE_MAC if sender == "edge" else samples.mac_of(address)
    return ip_packet(
        IPV4, eth_src=parse_mac(mac), eth_dst=parse_mac(samples.FABRIC_MAC), source=int(IPv4Address(address)),
        target=int(IPv4Address(target)), ip_proto=PROTO_TCP, tcp_src=20000, tcp_dst=8080, tcp_flags=TCP_SYN,
    ) | fields  # fmt: skip


async def wanted(controller: Controller, network: str) -> set[str]:
    """Wait until a network is wanted; returns all that are."""

    def networks() -> set[str]:
        return {event["network"] for event in controller.topics("switch.wanted")}

    await controller.until(lambda: network in networks(), f"{network} is wanted")
    return networks()


async def test_connections_of_both_families_wake_again_and_again(balanced: Controller) -> None:
    await balanced.carry_out(intent([]))
    with server("app-2", 8080, socket.AF_INET6):
        for client, address in (("edge", SERVICE), ("edge", SERVICE6), ("lb-1", SERVICE), ("lb-1", SERVICE6)):
            await balanced.carry_out(ASLEEP)
            balanced.events.clear()
            opening = asyncio.create_task(asyncio.to_thread(connect, client, address, 8080, seconds=PATIENCE))
            await wanted(balanced, "shop/app")
            await balanced.carry_out(AWAKE)
            with await opening as opened:
                assert await asyncio.to_thread(echo, opened) == b"hello"


async def test_frames_that_are_sent_once_arrive_from_tagged_and_untagged_ports(balanced: Controller) -> None:
    documents = intent([]) | ASLEEP
    documents["inventory"]["fabric"]["borders"]["edge"]["vlan"] = 300
    for nic in documents["inventory"]["hosts"]["h1"]["attachments"]:
        nic["tagged"] = True
    documents["network/shop/lb"]["vlan"], documents["network/shop/app"]["vlan"] = 110, 120
    documents["policy/shop/db/app"] = documents["policy/shop/lb/app"] | {"from": "shop/db"}
    await balanced.carry_out(documents)
    with Cables.of(ENDS) as cables:
        cables.send(EDGE, syn("edge", vlan_vid=VLAN_PRESENT | 300), 0)
        cables.send(H1, syn("lb-1", vlan_vid=VLAN_PRESENT | 110), 1)
        await wanted(balanced, "shop/app")
        admission = asyncio.create_task(balanced.carry_out(AWAKE))
        for token in range(2, WAKE_BURST):  # before, during and after it
            cables.send(H3, syn("db-1", tcp_src=20000 + token), token)
            await asyncio.sleep(0.001)
        await admission
        seen = await asyncio.to_thread(cables.arrived, range(WAKE_BURST), PATIENCE, 0.1)
    assert sorted((one.token, one.port) for one in seen) == [(token, H2) for token in range(WAKE_BURST)]


async def test_a_stranger_wakes_nobody(balanced: Controller) -> None:
    documents = two_asleep()
    documents["policy/shop/lb/app"]["ports"].append({"protocol": "udp", "port": 8080})
    await balanced.carry_out(documents)
    strangers = (
        syn("app-1"),
        syn("edge"),
        syn("lb-1", tcp_dst=8081),
        syn("lb-1", ipv4_src=int(IPv4Address("172.16.10.9"))),
        syn("lb-1", vlan_vid=VLAN_PRESENT | 7),
        syn("lb-1", tcp_flags=TCP_ACK),
        syn("lb-1", tcp_flags=TCP_SYN | TCP_ACK),
        syn("lb-1", ip_proto=PROTO_UDP, udp_src=20000, udp_dst=8080),
    )
    with Cables.of(ENDS) as cables:
        for packet in (*strangers, syn("app-1", DB, tcp_dst=5432)):  # one port keeps their order
            cables.send(H1, packet, 0)
    assert await wanted(balanced, "shop/db") == {"shop/db"}


async def test_a_flood_ends_at_the_meter_of_its_own_network(balanced: Controller) -> None:
    switch, flood, begun = balanced.lab.switches["sw1"], 2000, time.monotonic()
    await balanced.carry_out(two_asleep())

    def dropped() -> dict[int, int]:
        found = re.findall(r"meter:(\d+) .*\n0: packet_count:(\d+)", switch.ofctl("meter-stats"))
        return {int(meter): int(count) for meter, count in found if int(count)}

    with Cables.of(ENDS) as cables:
        for number in range(flood):
            cables.send(H1, syn("lb-1", tcp_src=20000 + number), 0)
        cables.send(H1, syn("app-1", DB, tcp_dst=5432), 0)
    assert await wanted(balanced, "shop/db") == {"shop/app", "shop/db"}
    [(meter, count)] = dropped().items()
    assert meter in WAKE_METERS and flood - count <= WAKE_BURST + WAKE_RATE * (time.monotonic() - begun)

# SPDX-License-Identifier: AGPL-3.0-or-later
"""Senders that a default route holds, and that nobody behind a border can be."""

from __future__ import annotations

from ipaddress import ip_address
from typing import Any

import pytest

from controller.compile.evaluate import Fabric, ip_packet
from controller.entries.addresses import family_of
from controller.intent.fabric import SwitchPort
from tests.unit.controller import samples, single_tables
from tests.unit.controller.test_controller_path import ask

NOBODY = (
    "0.0.0.0", "127.0.0.1", "224.0.0.1", "255.255.255.255", "169.254.1.1", "169.254.169.253", "203.0.113.1",
    "::", "::1", "::ffff:10.0.0.1", "ff02::1", "fe80::1", "2001:db8::1",
)  # fmt: skip
SOMEBODY = ("8.8.8.8", "203.0.113.2", "240.0.0.1", "2600::1", "64:ff9b::8.8.8.8", "2001:db8::2")


def arrives(source: str, link: str = "203.0.113", gateway: int = 1, profile: str = "", **fields: int) -> bool:
    documents, address = single_tables.shop(profile) if profile else samples.shop(), ip_address(source)
    edge = documents["inventory"]["fabric"]["borders"]["edge"]
    edge |= {"prefix": f"{link}.0/24", "gateway": f"{link}.{gateway}", "routes": ["0.0.0.0/0", "::/0"]}
    edge |= {"prefix6": "2001:db8::/64", "gateway6": "2001:db8::1"}
    edge["peer"] |= {"address": f"{link}.2", "address6": "2001:db8::2"}
    documents["network/shop/lb"]["subnet6"] = "fd00::/64"
    for number in (1, 2):
        documents[f"binding/shop-lb-{number}"]["address6"] = f"fd00::1{number}"
    compilation, family = samples.compiled(documents), family_of(address)
    assert compilation.intent.inventory is not None
    target = int(compilation.intent.bindings["shop-lb-1"].address_of(family) or 0)
    ends = {"eth_src": 2, "eth_dst": compilation.intent.inventory.mac, "source": int(address), "target": target}
    ends |= {"vlan_vid": 0x1000 | single_tables.EDGE_VLAN} if profile else {}
    sent = ip_packet(family, **ends, **(fields or samples.syn(40000, 80)))
    fabric = Fabric.of(compilation.tables, compilation.intent.inventory)
    return bool(fabric.trace(sent, SwitchPort("sw1", 201)).deliveries)


@pytest.mark.parametrize("source", [*NOBODY, *SOMEBODY])
def test_only_who_can_be_behind_a_border_comes_in(source: str) -> None:
    assert arrives(source) is (source in SOMEBODY)
    assert arrives(source, profile="alliedtelesis") is (source in SOMEBODY)


def test_a_router_tells_of_a_narrow_path_from_its_link_local_address() -> None:
    assert arrives("fe80::2", ip_proto=58, icmpv6_type=2, icmpv6_code=0)
    assert arrives("fe80::2", profile="alliedtelesis", ip_proto=58, icmpv6_type=2, icmpv6_code=0)


def test_a_device_at_the_border_may_have_the_address_that_nodes_use_as_gateway() -> None:
    assert arrives("169.254.1.1", "169.254.1", 3)


LOCAL = "169.254.169.253"
ASKS = {"network": "shop/app", "border": "edge"}
HTTP = [{"protocol": "tcp", "port": 80}]


@pytest.mark.parametrize("profile", ["openvswitch", *single_tables.SINGLE])
@pytest.mark.parametrize(
    ("routes", "more", "named"),
    [
        ([], {}, False),
        ([], {"reach/shop/app/edge": {**ASKS, "ports": HTTP, "addresses": ["169.0.0.0/8"]}}, False),
        ([f"{LOCAL}/32"], {}, True),
        ([], {"resolver/shop/app": {**ASKS, "address": LOCAL}}, True),
        ([], {"reach/shop/app/edge": {**ASKS, "ports": HTTP, "addresses": [f"{LOCAL}/32"]}}, True),
    ],
)
def test_link_local_senders_need_more_than_a_default_route(
    profile: str, routes: list[str], more: dict[str, Any], named: bool
) -> None:
    documents = single_tables.shop(profile) | more
    documents["inventory"]["fabric"]["borders"]["edge"]["routes"] = ["0.0.0.0/0", *routes]
    documents["expose/shop/lb/edge"]["ports"] = [*HTTP, {"protocol": "udp", "port": 53}]
    compilation = samples.compiled(documents)
    inventory = compilation.intent.inventory
    assert inventory is not None
    target, fabric = compilation.intent.bindings["shop-lb-1"].address, Fabric.of(compilation.tables, inventory)
    frame = {"eth_src": 2, "eth_dst": inventory.mac, "vlan_vid": 0x1000 | single_tables.EDGE_VLAN}
    for fields in (samples.syn(40000, 80), {"ip_proto": 17, "udp_src": 9, "udp_dst": 53}):
        for source, comes in (("169.255.0.1", True), (LOCAL, named)):
            sent = ip_packet(family_of(target), source=int(ip_address(source)), target=int(target), **frame, **fields)
            assert bool(fabric.trace(sent, SwitchPort("sw1", 201)).deliveries) is comes


def test_the_end_of_a_tunnel_tells_of_a_narrow_path_from_a_link_local_address() -> None:
    assert arrives("169.254.10.1", ip_proto=1, icmpv4_type=3, icmpv4_code=4)


@pytest.mark.parametrize("profile", ["openvswitch", *single_tables.SINGLE])
def test_a_path_tells_that_a_link_local_address_has_to_be_named(profile: str) -> None:
    documents = single_tables.shop(profile) | {"reach/shop/app/edge": {**ASKS, "ports": HTTP}}
    documents["inventory"]["fabric"]["borders"]["edge"]["routes"] = ["0.0.0.0/0"]
    compilation = samples.compiled(documents)
    for leg in (ask(compilation, "shop-app-1", LOCAL, 80)["there"], ask(compilation, LOCAL, "shop-lb-1", 80)["there"]):
        assert leg["stop"]["remedy"] == f"add {LOCAL}/32 to the routes of border edge in the inventory"


def test_open_vswitch_lets_in_only_the_link_local_senders_that_are_named() -> None:
    sources = ("169.254.0.0", "169.254.6.255", "169.254.7.0", "169.254.7.255", "169.254.8.0", "169.254.255.255")
    assert [one for one in sources if arrives(one, "169.254.7")] == ["169.254.7.0", "169.254.7.255"]

# SPDX-License-Identifier: AGPL-3.0-or-later
"""Addresses that a default route holds, and to which it does not lead."""

from __future__ import annotations

from ipaddress import ip_address
from typing import Any

import pytest

from controller.compile.compiler import Compilation
from controller.compile.evaluate import Fabric, ip_packet
from controller.entries.addresses import family_of
from tests.fabric_check.case import overlapping
from tests.unit.controller import samples, single_tables
from tests.unit.controller.test_controller_path import ask

METADATA, BESIDE = "169.254.169.254", "169.254.169.253"
LOCAL = {METADATA, BESIDE, "169.254.0.0", "224.0.0.251", "239.255.255.250", "255.255.255.255", "fe80::2", "ff02::1"}
WORLD = {"8.8.8.8", "169.253.255.255", "169.255.0.0", "240.0.0.1", "2600::1"}
OF_APP = {"network": "shop/app", "border": "edge"}
REACH = {**OF_APP, "ports": [{"protocol": "udp", "port": 53}]}
each_profile = pytest.mark.parametrize("profile", ["openvswitch", "alliedtelesis"])


def compiled(profile: str, routes: list[str], more: dict[str, Any]) -> Compilation:
    documents = single_tables.shop(profile) | {"reach/shop/app/edge": REACH} | more
    edge = documents["inventory"]["fabric"]["borders"]["edge"]
    edge |= {"prefix6": "2001:db8::/64", "gateway6": "2001:db8::1", "routes": ["0.0.0.0/0", "::/0", *routes]}
    edge["peer"]["address6"] = "2001:db8::2"
    documents["network/shop/app"]["subnet6"] = "fd00::/64"
    for key in [key for key in documents if key.startswith("binding/shop-app-")]:
        documents[key]["address6"] = f"fd00::1{key[-1]}"
    return samples.compiled(documents)


def leaves(compilation: Compilation, target: str) -> bool:
    intent, address = compilation.intent, ip_address(target)
    assert intent.inventory is not None
    node, family = intent.bindings["shop-app-1"], family_of(address)
    tag = 0x1000 | (intent.networks["shop/app"].vlan or 0)
    fields = {"eth_src": node.mac, "eth_dst": intent.inventory.mac, "vlan_vid": tag, **samples.udp(40000, 53)}
    sent = ip_packet(family, source=int(node.address_of(family) or 0), target=int(address), **fields)
    entrance = samples.entrances(intent, node.node)[0]
    return bool(Fabric.of(compilation.tables, intent.inventory).trace(sent, entrance).deliveries)


@each_profile
@pytest.mark.parametrize(
    ("routes", "more", "reached"),
    [
        ([], {}, WORLD),
        ([f"{BESIDE}/32", "ff02::/16"], {}, {*WORLD, BESIDE, "ff02::1"}),
        (["169.254.0.0/16"], {}, {*WORLD, BESIDE, METADATA, "169.254.0.0"}),
        ([], {"resolver/shop/app": {**OF_APP, "address": BESIDE}}, {*WORLD, BESIDE}),
        ([], {"reach/shop/app/edge": {**REACH, "addresses": ["0.0.0.0/0", "::/0"]}}, WORLD),
        ([], {"reach/shop/app/edge": {**REACH, "addresses": [f"{METADATA}/32"]}}, {METADATA}),
        ([], {"reach/shop/lb/edge": {**REACH, "network": "shop/lb", "addresses": [f"{METADATA}/32"]}}, WORLD),
    ],
)
def test_a_reach_leads_only_to_the_local_addresses_that_it_or_the_inventory_names(
    profile: str, routes: list[str], more: dict[str, Any], reached: set[str]
) -> None:
    compilation = compiled(profile, routes, more)
    assert {target for target in LOCAL | WORLD if leaves(compilation, target)} == reached


@each_profile
def test_a_path_tells_how_to_name_one(profile: str) -> None:
    compilation = compiled(profile, [f"{BESIDE}/32"], {})
    for target, length in ((METADATA, 32), ("224.0.0.251", 32), ("ff02::1", 128)):
        stop = ask(compilation, "shop-app-1", target, 53, "udp")["there"]["stop"]
        assert stop["remedy"] == f"add {target}/{length} to the routes of border edge in the inventory"


@each_profile
def test_a_path_tells_from_which_addresses_no_route_brings_an_answer(profile: str) -> None:
    compilation = compiled(profile, ["fe80::2/128", "224.0.0.251/32"], {})
    for target, leg in (("fe80::3", "there"), ("169.254.1.1", "there"), ("fe80::2", "back"), ("224.0.0.251", "back")):
        assert "whatever its routes" in ask(compilation, "shop-app-1", target, 53, "udp")[leg]["stop"]["text"]


def test_the_drops_at_a_border_with_a_link_local_gateway_do_not_overlap() -> None:
    documents = samples.shop()
    edge = documents["inventory"]["fabric"]["borders"]["edge"]
    edge |= {"prefix6": "fe80::100/120", "gateway6": "fe80::101"}
    edge["peer"]["address6"] = "fe80::102"
    assert not overlapping(samples.compiled(documents).tables["sw1"])


def test_one_table_needs_the_entries_that_the_guide_to_upgrades_tells() -> None:
    def count(*routes: str) -> int:
        entries = compiled("alliedtelesis", list(routes), {}).tables["sw1"]
        return sum(1 for entry in entries if entry.match.get("in_port") is None)

    before = count("169.254.0.0/16", "224.0.0.0/4", "255.255.255.255/32", "fe80::/10", "ff00::/8")
    assert (count() - before, count(f"{BESIDE}/32") - before) == (5, 5 + 15)

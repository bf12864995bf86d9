# SPDX-License-Identifier: AGPL-3.0-or-later
"""Senders that a default route holds, and that nobody behind a border can be."""

from __future__ import annotations

from ipaddress import ip_address

import pytest

from controller.compile.evaluate import Fabric, ip_packet
from controller.entries.addresses import family_of
from controller.intent.fabric import SwitchPort
from tests.unit.controller import samples

NOBODY = (
    "0.0.0.0", "127.0.0.1", "224.0.0.1", "255.255.255.255", "169.254.1.1", "203.0.113.1",
    "::", "::1", "::ffff:10.0.0.1", "ff02::1", "fe80::1", "2001:db8::1",
)  # fmt: skip
SOMEBODY = ("8.8.8.8", "203.0.113.2", "169.254.169.253", "240.0.0.1", "2600::1", "64:ff9b::8.8.8.8", "2001:db8::2")


def arrives(source: str, link: str = "203.0.113", gateway: int = 1, **fields: int) -> bool:
    documents, address = samples.shop(), ip_address(source)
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
    sent = ip_packet(family, **ends, **(fields or samples.syn(40000, 80)))
    fabric = Fabric.of(compilation.tables, compilation.intent.inventory)
    return bool(fabric.trace(sent, SwitchPort("sw1", 201)).deliveries)


@pytest.mark.parametrize("source", [*NOBODY, *SOMEBODY])
def test_only_who_can_be_behind_a_border_comes_in(source: str) -> None:
    assert arrives(source) is (source in SOMEBODY)


def test_a_router_tells_of_a_narrow_path_from_its_link_local_address() -> None:
    assert arrives("fe80::2", ip_proto=58, icmpv6_type=2, icmpv6_code=0)


def test_a_device_at_the_border_may_have_the_address_that_nodes_use_as_gateway() -> None:
    assert arrives("169.254.1.1", "169.254.1", 3)

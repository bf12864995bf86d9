# SPDX-License-Identifier: AGPL-3.0-or-later
"""Who may tell of a narrow path to a network that reaches only some addresses (cilium 26193)."""

from __future__ import annotations

from ipaddress import IPv4Address

import pytest

from controller.compile.evaluate import Fabric
from controller.intent.fabric import SwitchPort
from tests.unit.controller import samples


@pytest.mark.parametrize(
    ("source", "node", "kind", "arrives"),
    [
        ("203.0.113.2", "shop-app-1", 3, True),
        ("203.0.113.2", "shop-app-1", 8, False),
        ("203.0.113.2", "shop-db-1", 3, False),
        ("198.51.100.99", "shop-app-1", 3, False),
    ],
)
def test_the_router_at_the_border_may_and_the_world_may_not(source: str, node: str, kind: int, arrives: bool) -> None:
    documents = samples.shop()
    documents["inventory"]["fabric"]["borders"]["edge"]["routes"] = ["0.0.0.0/0"]
    mail = {"ports": [{"protocol": "tcp", "port": 25}], "addresses": ["198.51.100.25/32"]}
    documents["reach/shop/app/edge"] = {"network": "shop/app", "border": "edge", **mail}
    compilation = samples.compiled(documents)
    assert compilation.intent.inventory is not None
    fabric = Fabric.of(compilation.tables, compilation.intent.inventory)
    sent = samples.packet(compilation.intent, "edge", node, **samples.icmp(kind))
    sent["ipv4_src"] = int(IPv4Address(source))
    assert bool(fabric.trace(sent, SwitchPort("sw1", 201)).deliveries) is arrives

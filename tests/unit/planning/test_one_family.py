# SPDX-License-Identifier: AGPL-3.0-or-later
"""A network with IPv6 at a border without: whoever tries IPv6 first waits, for the switches refuse nothing."""

from __future__ import annotations

import pytest

from odyssey.services import Wish
from tests.unit.planning.test_names import EXPOSED, named, with_ipv6, world_of
from tests.unit.planning.wishes import apply_platform, set_inventory
from tests.unit.planning.worlds import Json, World, network, platform, service

SIX: Json = {"subnet6": "2001:db8:1::/64"}
MAIL: Json = {"ports": [{"protocol": "tcp", "port": 25}]}


def warned(world: World, wish: Wish) -> bool:
    return any("by IPv4 only" in note for note in world.wish(wish).notes)


@pytest.mark.parametrize("more", [SIX, service(1, six=True)])
def test_outside_is_told_no_address_that_no_border_leads_to(more: Json) -> None:
    """goaccess 2243."""
    world = world_of(app=network(1, count=1, **more, **EXPOSED))
    for document, there in ((named(), False), (with_ipv6(), True), (named(), False)):
        world.wish(set_inventory(document))
        assert ("outside app.shop.z.test. AAAA" in world.names) == there
        assert {"outside app.shop.z.test. A", "inside app.shop.z.test. AAAA"} <= world.names.keys()


@pytest.mark.parametrize(
    ("document", "more", "reach", "told"),
    [
        (named(), {}, MAIL, False),
        (named(), SIX, MAIL, True),
        (with_ipv6(), SIX, MAIL, True),
        (with_ipv6("2000::/3"), SIX, MAIL, False),
        (with_ipv6("2000::/3"), SIX, {**MAIL, "addresses": ["198.51.100.25/32"]}, True),
        (with_ipv6(), SIX, {**MAIL, "addresses": ["198.51.100.25/32", "2001:db8:f::25/128"]}, False),
    ],
)
def test_a_way_out_that_lacks_ipv6_is_told_once(document: Json, more: Json, reach: Json, told: bool) -> None:
    """agent-substrate 1089."""
    world = world_of(db=network(2))
    world.wish(set_inventory(document))
    for count, expected in ((1, told), (2, False)):
        app = network(1, count=count, reaches={"edge": reach}, **more)
        assert warned(world, apply_platform(platform({"app": app}))) == expected


def test_an_inventory_that_takes_the_way_of_ipv6_tells_it() -> None:
    world = world_of(app=network(1, reaches={"edge": MAIL}, **SIX))
    assert [warned(world, set_inventory(one)) for one in (with_ipv6("2000::/3"), named())] == [False, True]

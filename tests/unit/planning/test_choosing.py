# SPDX-License-Identifier: AGPL-3.0-or-later
"""What Odyssey chooses where a document names nothing, and that it stays."""

from __future__ import annotations

import sys
from collections.abc import Callable
from dataclasses import replace
from typing import Any

import pytest

from odyssey.model.inventory import Inventory
from odyssey.model.platform import Platform
from odyssey.model.rules import platform_faults
from odyssey.planning.choosing import completed
from odyssey.planning.steps import PlanRefused
from tests.unit.planning.wishes import add_network, apply_platform, set_inventory
from tests.unit.planning.worlds import Json, World, inventory, network, opening, platform, refusal

SMALLEST: Json = {"platform": "hello", "networks": {"web": {"image": "demo:1", "exposedTo": {"edge": opening(80)}}}}


def world(*subnets: str, **owned: Any) -> World:
    """A cluster that owns some subnets."""
    made, document = World(), inventory()
    document["fabric"]["owned"] = {"subnets": list(subnets or ("172.16.0.0/12",)), **owned}
    made.state = replace(made.state, inventory=Inventory.parse(document))
    return made


def stored(made: World, name: str = "hello") -> Json:
    """The networks of a platform as they are kept."""
    return dict(made.state.platforms[name].document["networks"])


def test_the_smallest_platform_gets_all_that_it_needs_and_keeps_it() -> None:
    made = world()
    made.wish(apply_platform(SMALLEST))
    web = stored(made)["web"]
    assert (web["subnet"], web["vlan"]) == ("172.16.0.0/24", 2)
    assert len(made.state.nodes) == 1
    found = made.state.network("hello/web")
    assert found is not None and dict(found.health)["type"] == "tcp" and found.health["port"] == 80
    assert not made.wish(apply_platform(SMALLEST)).changes, "the same document changes nothing"
    made.wish(apply_platform({**SMALLEST, "platform": "other"}))
    assert (stored(made, "other")["web"]["subnet"], stored(made, "other")["web"]["vlan"]) == ("172.16.1.0/24", 3)


def test_a_network_that_was_to_go_after_an_update_keeps_what_it_has_when_it_is_named_again() -> None:
    made, first = world(), platform({"app": {"image": "demo:1"}, "old": {"image": "demo:1"}})
    made.wish(apply_platform(first))
    had = stored(made, "shop")
    made.wish(apply_platform(platform({"app": {"image": "demo:1", "command": ["other"]}})))
    assert completed(first, made.state)["networks"] == had


def test_no_subnet_hides_clients_that_a_border_has_among_the_owned_addresses() -> None:
    made, document = World(), inventory()
    document["fabric"]["owned"] = {"subnets": ["172.16.0.0/12"]}
    document["fabric"]["borders"]["edge"]["routes"] = ["0.0.0.0/0", "172.16.0.0/12", "172.16.0.0/22"]
    made.state = replace(made.state, inventory=Inventory.parse(document))
    assert completed(SMALLEST, made.state)["networks"]["web"]["subnet"] == "172.16.4.0/24"


def test_routes_that_leave_no_room_are_named_and_move_no_network() -> None:
    made, document = world(), inventory()
    made.wish(apply_platform(SMALLEST))
    document["fabric"]["owned"] = {"subnets": ["172.16.0.0/12"]}
    document["fabric"]["borders"]["edge"]["routes"] = ["172.16.0.0/13", "172.24.0.0/13"]
    made.state = replace(made.state, inventory=Inventory.parse(document))
    assert completed(SMALLEST, made.state)["networks"]["web"]["subnet"] == "172.16.0.0/24"
    with pytest.raises(PlanRefused, match=r"routes of borders \(172.16.0.0/13"):
        completed({**SMALLEST, "platform": "other"}, made.state)


def test_what_a_document_says_is_left_free_for_it() -> None:
    made = world()
    made.wish(apply_platform(platform({"a": {"image": "demo:1"}, "b": network(1, subnet="172.16.0.0/16", vlan=2)})))
    assert (stored(made, "shop")["a"]["subnet"], stored(made, "shop")["a"]["vlan"]) == ("172.17.0.0/24", 3)


def test_a_network_that_may_have_many_nodes_gets_a_larger_subnet_and_a_service_an_address() -> None:
    made = world("10.0.0.0/8", "fd00::/16")
    document = {"image": "demo:1", "scale": {"min": 0, "max": 1000}, "service": {"slots": 256}}
    with pytest.raises(PlanRefused, match="each node needs a slot"):
        made.wish(apply_platform(platform({"a": document})))
    made.wish(apply_platform(platform({"a": {**document, "scale": {"min": 0, "max": 254}, "service": {"slots": 256}}})))
    chosen = stored(made, "shop")["a"]
    assert (chosen["subnet"], chosen["subnet6"]) == ("10.0.0.0/23", "fd00::/64")
    assert chosen["service"] == {"slots": 256, "address": "10.0.0.1", "address6": "fd00::1"}


def test_a_cluster_that_owns_nothing_says_which_line_is_missing() -> None:
    faults = refusal(World(), apply_platform(SMALLEST))
    assert '"owned": {"subnets": ["172.16.0.0/12"]}' in faults["$.networks.web.subnet"]


def test_what_is_used_up_is_told() -> None:
    made = world("172.16.0.0/24", vlans=[{"from": 4000, "to": 4000}, {"from": 20, "to": 20}])
    made.wish(apply_platform(SMALLEST))
    faults = refusal(made, add_network("hello", "more", {"image": "demo:1"}))
    assert "room for 4 addresses" in faults["$.networks.more.subnet"]
    assert "none is left" in faults["$.networks.more.vlan"]


def test_a_subnet_outside_of_what_is_owned_is_refused_on_both_sides() -> None:
    made = world()
    assert "172.16.0.0/12" in refusal(made, apply_platform(platform({"a": network(1)})))["$.networks.a.subnet"]
    made.wish(apply_platform(SMALLEST))
    document = inventory()
    document["fabric"]["owned"] = {"subnets": ["10.0.0.0/8"]}
    assert "hello/web" in refusal(made, set_inventory(document))["$.fabric.owned.subnets"]


def test_data_keeps_its_name_when_a_document_says_volumes_instead_of_stateful() -> None:
    made = world()
    old = {"image": "demo:1", "stateful": {"volume": "/data"}}
    made.wish(apply_platform(platform({"db": old})))
    newer = {"image": "demo:1", "volumes": {"/data": {}, "/more": {}}}
    made.wish(apply_platform(platform({"db": newer})))
    found = made.state.network("shop/db")
    assert found is not None and found.volumes("shop-db-1")["/data"] == "shop-db-1-data" and found.stateful


def test_data_keeps_its_name_when_a_document_says_stateful_instead_of_volumes() -> None:
    made = world()
    made.wish(apply_platform(platform({"db": {"image": "demo:1", "volumes": {"/data": {}}}})))
    before = made.state.network("shop/db")
    made.wish(apply_platform(platform({"db": {"image": "demo:1", "stateful": {"volume": "/data"}}})))
    after = made.state.network("shop/db")
    assert before is not None and after is not None and after.volumes("shop-db-1") == before.volumes("shop-db-1")


def test_the_path_of_stateful_stays_while_nodes_run() -> None:
    made = world()
    made.wish(apply_platform(platform({"db": {"image": "demo:1", "stateful": {"volume": "/data"}}})))
    moved = platform({"db": {"image": "demo:1", "stateful": {"volume": "/wrong"}}})
    assert "that of stateful at /data" in refusal(made, apply_platform(moved))["$.networks.db.volumes"]


def lines_run(function: Callable[..., object], *arguments: object) -> int:
    """The work of a call, by a measure that no load of the machine changes."""
    count, before = 0, sys.gettrace()

    def trace(*_: Any) -> Any:
        nonlocal count
        count += 1
        return trace

    sys.settrace(trace)
    try:
        function(*arguments)
    finally:
        sys.settrace(before)
    return count


def test_the_work_for_many_networks_stays_in_bounds_for_nobody_is_answered_meanwhile() -> None:
    state, one = world().state, {"image": "demo:1", "dependsOn": {"n0": opening(80)}}
    few, many = (platform({f"n{number}": one for number in range(count)}) for count in (40, 80))
    assert lines_run(completed, many, state) < 4 * lines_run(completed, few, state)
    assert lines_run(Platform.parse, completed(many, state)) < 2.1 * lines_run(Platform.parse, completed(few, state))


def test_networks_that_all_clash_are_not_told_pair_by_pair() -> None:
    alike = Platform.parse(platform({f"n{number}": network(1) for number in range(50)}))
    assert 50 < len(platform_faults(alike, world().state)) < 500


def test_a_vlan_that_is_named_without_a_subnet_is_left_free_too() -> None:
    (made := world()).wish(apply_platform(platform({"a": {"image": "demo:1"}, "b": {"image": "demo:1", "vlan": 2}})))
    assert stored(made, "shop")["a"]["vlan"] == 3


@pytest.mark.parametrize(("subnet", "address"), [("172.16.8.0/24", "172.16.8.1"), ("172.16.0.0/23", "172.16.1.1")])
def test_a_service_address_that_nobody_names_follows_its_subnet(subnet: str, address: str) -> None:
    made = world()
    web = {"image": "demo:1", "service": {}, "scale": {"min": 0, "max": 1, "count": 0}}
    for one in ("172.16.1.0/24", subnet):
        made.wish(apply_platform(platform({"web": {**web, "subnet": one}})))
    assert stored(made, "shop")["web"]["service"]["address"] == address


def test_a_service_address_that_nobody_names_comes_and_goes_with_ipv6() -> None:
    made = world("172.16.0.0/12", "fd00:1::/32")
    web = {"image": "demo:1", "subnet": "172.16.1.0/24", "service": {}, "scale": {"min": 0, "max": 1, "count": 0}}
    for six in (None, "fd00:1:1::", "fd00:1:2::", None):
        made.wish(apply_platform(platform({"web": {**web, "subnet6": f"{six}/64"} if six else web})))
        assert stored(made, "shop")["web"]["service"].get("address6") == (six and f"{six}1")

# SPDX-License-Identifier: AGPL-3.0-or-later
"""No VLAN is ever put on an OpenFlow port of an Allied Telesis switch, whatever the inventory and the networks are."""

from __future__ import annotations

from typing import Any

from hypothesis import given
from hypothesis import strategies as st

import schemas
from controller.netconf.alliedtelesis_model import (
    ACCESS,
    INTERFACES,
    PORTS,
    SWITCHED,
    TRUNK,
    USED,
    VLAN,
    AlliedTelesisModel,
)
from controller.netconf.datamodel import Target
from controller.netconf.device import DeviceConfig
from controller.netconf.ledger import earlier
from controller.netconf.tree import Node, Path, Step, render
from odyssey.model.inventory import Inventory
from odyssey.model.snapshot import Snapshot
from odyssey.planning.netconf import device_documents, device_faults
from tests.unit.planning.worlds import Json, inventory, network, platform

MODEL = AlliedTelesisModel()
MANAGEMENT: Json = {"address": "192.0.2.21", "username": "odyssey", "keyFile": "/k", "hostKey": "AAAA"}
HYBRID: Node = {f"{{{VLAN}}}interface-mode": "TRUNK", f"{{{VLAN}}}native-vlan": "110", TRUNK: ("110", "150..160")}
SWITCHES = ("sw1", "sw2")


def maybe(strategy: st.SearchStrategy[Any]) -> st.SearchStrategy[Any]:
    return st.none() | strategy


@st.composite
def worlds(draw: st.DrawFn) -> Snapshot:
    """Any inventory with an Allied Telesis switch beside another one, and any networks."""
    document = inventory(draw(st.integers(0, 3)), profile="alliedtelesis")
    fabric = document["fabric"]
    fabric["switches"]["sw2"]["profile"] = draw(st.sampled_from(["alliedtelesis", "nexus9000", "openvswitch"]))
    fabric["transitVlan"] = draw(st.sampled_from([2, 3000, 4000]))
    for host in document["hosts"].values():
        for item in host["attachments"]:
            item["tagged"] = draw(st.booleans())
    more = {
        "controllers": draw(maybe(st.just([{"address": "192.0.2.1", "port": 6653}]))),
        "owned": {"vlans": [{"from": 2, "to": 4000}]},
    }
    fabric |= {name: value for name, value in more.items() if value is not None}
    if (vlan := draw(maybe(st.integers(200, 299)))) is not None:
        fabric["borders"]["edge"]["vlan"] = vlan
    if draw(st.booleans()):
        fabric["links"] = []
    for name in SWITCHES:
        switch = fabric["switches"][name]
        text = "eth1/" if switch["profile"] == "nexus9000" else "port1.0."
        switch["ports"] = {str(number): {"name": f"{text}{number}"} for number in (1, 2, 3, 101, 201)}
        if switch["profile"] != "openvswitch":
            switch["management"] = {**MANAGEMENT, "address": f"{name}.example"}
        if switch["profile"] == "alliedtelesis" and (agent := draw(maybe(st.sampled_from([{}, {"nativeVlan": 4000}])))):
            switch["openflow"] = agent
    networks = {f"n{number}": network(number) for number in draw(st.sets(st.integers(1, 90), max_size=4))}
    assert schemas.validate("inventory", document) == () == device_faults(Inventory.parse(document))
    platforms = {"platform/shop": platform(networks)} if networks else {}
    return Snapshot().folded({"inventory": document, **platforms})


@given(before=worlds(), after=worlds())
def test_no_openflow_port_has_a_vlan_for_any_inventory(before: Snapshot, after: Snapshot) -> None:
    old, new = device_documents(before), device_documents(after)
    for name, document in new.items():
        if document["profile"] != "alliedtelesis":
            continue
        operation = {"prepare": None, "stages": {"admit": {"changes": {name: document}}}}
        assert schemas.validate("netconf-operation", operation) == ()
        assert document["vlans"] == {}
        assert all(not {"trunk", "access"} & port.keys() for port in document["ports"].values())
        config = DeviceConfig.parse(document)
        assert config.faults() == [] == MODEL.refusals(config)
        assert config.ports.keys() == ports(after, name.removeprefix("device/"))
        takes_vlans_away(Target.of(earlier(name, config, old), config))


def ports(world: Snapshot, switch: str) -> set[str]:
    """The names of all ports of a switch that an inventory uses."""
    assert world.inventory is not None
    fabric = world.inventory.fabric
    used = [item.at for host in world.inventory.hosts.values() for item in host.attachments]
    used += [end for link in fabric.links for end in link]
    used += [port for border in fabric.borders.values() for port in border.ports]
    return {f"port1.0.{port.port}" for port in used if port.switch == switch}


def takes_vlans_away(target: Target) -> None:
    """From a device whose ports all carry VLANs, and without a word of a VLAN besides."""
    places = {(*PORTS, Step(f"{{{INTERFACES}}}interface", name), *SWITCHED): name for name in target.ports()}
    have: dict[Path, Node] = dict.fromkeys(places, HYBRID)
    change = MODEL.difference(have, target)
    assert {path: change.set[path] for path in places} == dict.fromkeys(places, ACCESS)
    assert places.keys() <= change.replace
    said = {element.tag for element in render(change, MODEL.shape).iter() if element.tag.startswith(f"{{{VLAN}}}")}
    assert said <= {f"{{{VLAN}}}{name}" for name in ("switched-vlan", "config", "interface-mode")}
    assert {path[-1].key for path in change.set if path[:-1] == USED} == set(target.config.ports)

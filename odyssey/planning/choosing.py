# SPDX-License-Identifier: AGPL-3.0-or-later
"""Subnets, VLANs and service addresses for networks whose document names none: what they had, else what is free."""

from __future__ import annotations

from bisect import insort
from collections.abc import Iterable, Iterator, Mapping
from ipaddress import IPv4Network, ip_address, ip_network
from typing import Any

from odyssey.model.faults import by_path, fault, network_path
from odyssey.model.inventory import Inventory, Prefix
from odyssey.model.ipam import UNUSED
from odyssey.model.platform import SCALE
from odyssey.model.rules import NO_INVENTORY
from odyssey.model.snapshot import Snapshot
from odyssey.planning.operations import listed
from odyssey.planning.steps import PlanRefused
from schemas import Fault

SUBNET, SUBNET6 = 24, 64
"""Prefix lengths of what is chosen; a network that may have more nodes gets a larger IPv4 subnet."""

VLANS = (*range(2, 1002), *range(1006, 3968))
"""VLANs that devices leave to their users: a Nexus 9000 keeps 3968 to 4095, others 1002 to 1005 (token ring, FDDI)."""

_OWNED = 'a subnet; or in the inventory, to choose from: "fabric": {"owned": {"subnets": ["172.16.0.0/12"]}}'


def completed(document: Mapping[str, Any], snapshot: Snapshot) -> dict[str, Any]:
    """A platform's document with everything that is chosen where nobody names it. Raises PlanRefused.

    A network keeps what it has. So a document that says less than the one before changes nothing.
    """
    inventory = snapshot.inventory
    if inventory is None:
        raise PlanRefused(NO_INVENTORY)
    # A network that the last document lacks stands until its update is over, and after an undo.
    # One that another call is about to add has nodes placed in the subnet which that call chose.
    known = (one.get(document["platform"]) for one in (snapshot.coming, snapshot.platforms, snapshot.wanted))
    stored = {name: network for one in known if one for name, network in one.document["networks"].items()}
    networks = {name: _kept(network, stored.get(name, {})) for name, network in document["networks"].items()}
    free = _Free(inventory, (*networks.values(), *_elsewhere(snapshot)))
    faults: list[Fault] = []
    for name, network in networks.items():
        if "subnet" not in network:
            faults += _choose_subnet(name, network, free)
        if "vlan" not in network:
            vlan = free.vlan()
            if vlan is None:
                faults.append(fault(network_path(name, "vlan"), None, "a free VLAN, of which none is left"))
            network["vlan"] = vlan
        if "service" in network and "subnet" in network:
            network["service"] = _addressed(network)
    if faults:
        raise PlanRefused(*by_path(faults))
    return {**document, "networks": networks}


def _kept(network: Mapping[str, Any], stored: Mapping[str, Any]) -> dict[str, Any]:
    """What a network says, and what it had of all that it may leave out."""
    found = dict(network)
    if "subnet" not in found:
        found |= {part: stored[part] for part in ("subnet", "subnet6") if part in stored and part not in found}
    if "vlan" not in found and "vlan" in stored:
        found["vlan"] = stored["vlan"]
    if "service" in found and "service" in stored and "address" not in found["service"]:
        found["service"] = {**dict(_kept_addresses(found, stored)), **found["service"]}
    data = stored.get("stateful", {}).get("volume")
    if "stateful" not in found and found.get("volumes", {}).get(data) == {}:
        # The same volume said in the newer way: it keeps its name on the hosts, and so its data.
        found["stateful"] = stored["stateful"]
        found["volumes"] = {path: volume for path, volume in found["volumes"].items() if path != data}
    data = found.get("stateful", {}).get("volume")
    if "stateful" not in stored and stored.get("volumes", {}).get(data) == {}:  # and the other way round
        found["volumes"] = {**found.get("volumes", {}), data: {}}
        del found["stateful"]
    return found


def _kept_addresses(network: Mapping[str, Any], stored: Mapping[str, Any]) -> Iterator[tuple[str, str]]:
    """The addresses that a service had; where a subnet is new or has moved away from one, the first of that."""
    service = stored["service"]
    for part, within in (("address", "subnet"), ("address6", "subnet6")):
        if within in network and (part in service or within not in stored):
            subnet = ip_network(network[within], strict=False)
            first = next(iter(subnet.hosts()))  # also of a subnet that is too small, which the rules then refuse
            yield part, service[part] if part in service and ip_address(service[part]) in subnet else str(first)


def _elsewhere(snapshot: Snapshot) -> Iterator[Mapping[str, Any]]:
    """The documents of all networks that are there or come, also those of the same platform that go."""
    for platform in (*snapshot.platforms.values(), *snapshot.wanted.values(), *snapshot.coming.values()):
        yield from platform.document["networks"].values()


def _choose_subnet(name: str, network: dict[str, Any], free: _Free) -> Iterator[Fault]:
    scale = {**SCALE, **network.get("scale", {})}
    nodes = scale["max"] + scale.get("standby", 0) + UNUSED
    longest = IPv4Network("0.0.0.0/0").max_prefixlen - (nodes - 1).bit_length()
    if not any(prefix.version == 4 for prefix in free.owned):
        yield fault(network_path(name, "subnet"), None, _OWNED)
    elif (chosen := free.subnet(4, min(SUBNET, longest), longest)) is None:
        expected = f"room for {nodes} addresses in what Odyssey owns: {', '.join(map(str, free.owned))}"
        if free.routes:
            expected += f", outside the routes of borders ({listed([str(one) for one in free.routes])}); or a subnet"
        yield fault(network_path(name, "subnet"), None, expected)
    else:
        network["subnet"] = str(chosen)
        if "subnet6" not in network and (six := free.subnet(6, SUBNET6, SUBNET6)) is not None:
            network["subnet6"] = str(six)


def _addressed(network: Mapping[str, Any]) -> dict[str, Any]:
    """The service with an address: the first one of its subnet, which no node ever has."""
    service = dict(network["service"])
    if "address" not in service:
        service["address"] = str(ip_network(network["subnet"], strict=False)[1])
        if "subnet6" in network:
            service.setdefault("address6", str(ip_network(network["subnet6"], strict=False)[1]))
    return service


class _Free:
    """Subnets and VLANs that nobody has, as they are given away."""

    def __init__(self, inventory: Inventory, named: Iterable[Mapping[str, Any]]) -> None:
        fabric = inventory.fabric
        documents = list(named)
        self.owned = fabric.owned_subnets
        self._ipv6 = all(switch.facts.ipv6 for switch in fabric.switches.values())
        taken: list[Prefix] = [ip_network(fabric.gateway), ip_network(fabric.gateway6)]
        subnets = (one[part] for one in documents for part in ("subnet", "subnet6") if part in one)
        taken += [ip_network(subnet, strict=False) for subnet in subnets]
        for border in fabric.borders.values():
            taken += [border.prefix, *((border.prefix6,) if border.prefix6 is not None else ())]
        # A subnet would hide those clients. A route around all that is owned, such as 0.0.0.0/0, means the rest.
        self.routes = [one for border in fabric.borders.values() for one in border.routes if self._is_part(one)]
        taken += self.routes
        self._taken = {version: sorted(_span(one) for one in taken if one.version == version) for version in (4, 6)}
        vlans = {fabric.transit_vlan, *fabric.native_vlans, *(one["vlan"] for one in documents if "vlan" in one)}
        vlans |= {border.vlan for border in fabric.borders.values() if border.vlan is not None}
        owned = fabric.owned_vlans
        self._vlans = (vlan for vlan in VLANS if vlan not in vlans and (owned is None or vlan in owned))

    def _is_part(self, route: Prefix) -> bool:
        return any(route.network_address in area and route.prefixlen > area.prefixlen for area in self.owned)

    def vlan(self) -> int | None:
        """The lowest free VLAN, None if there is none."""
        return next(self._vlans, None)

    def subnet(self, version: int, length: int, longest: int) -> Prefix | None:
        """The first free subnet of this prefix length; of an owned prefix that is smaller all, down to `longest`."""
        if version == 6 and not self._ipv6:
            return None
        for owned in self.owned:
            if owned.version != version or owned.prefixlen > longest:
                continue
            if (found := self._within(owned, max(length, owned.prefixlen))) is not None:
                insort(self._taken[version], _span(found))
                return found
        return None

    def _within(self, owned: Prefix, length: int) -> Prefix | None:
        """Go over what is taken instead of over all subnets, of which there may be very many."""
        size = 1 << (owned.max_prefixlen - length)
        start, end = int(owned.network_address), int(owned.broadcast_address) + 1
        for low, high in self._taken[owned.version]:
            if low >= start + size:
                break
            if high >= start:
                start = (high // size + 1) * size
        return ip_network((start, length)) if start < end else None


def _span(subnet: Prefix) -> tuple[int, int]:
    return int(subnet.network_address), int(subnet.broadcast_address)

# SPDX-License-Identifier: AGPL-3.0-or-later
"""What single-table switches cannot do: refused, or told to the operator."""

from __future__ import annotations

import itertools
from collections.abc import Iterator

from controller.entries.addresses import format_mac
from controller.intent.fabric import Binding, Intent, Inventory, Phase, Refusal, Station, Switch
from controller.profiles.base import Capabilities
from controller.profiles.single_table.ways import SINGLE_TABLE_PROFILES
from rdmp.texts import named

NAMED_PAIRS = 3
"""How many pairs of nodes of one host a refusal names; the rest is counted."""


def reflects(switch: Switch, can: Capabilities) -> bool:
    """Tell whether a switch can send back out of the ingress port: what a probe found, else what the profile knows."""
    return can.reflects == "yes" if switch.reflects is None else switch.reflects


def inventory_faults(inventory: Inventory, switch: str, profile: str, can: Capabilities) -> Iterator[Refusal]:
    """Yield every reason why such a switch cannot be part of a fabric."""
    yield from _blind_faults(inventory, switch, profile)
    for name, host in inventory.hosts.items():
        for port in host.ports:
            if port.switch == switch and port not in host.tagged:
                reason = f"host {name} hangs on port {port.number} without tags, and profile {profile} pushes no VLAN"
                yield Refusal(switch, f"{reason}; set tagged: true on the attachment")
    for border in inventory.borders.values():
        if border.port_on(switch) is None:
            continue
        if border.vlan is None:
            reason = f"border {border.name} has no VLAN, and profile {profile} pushes and pops none"
            yield Refusal(switch, f"{reason}; give the border a vlan")
        if border.prefix6 is not None and not can.ipv6:
            reason = f"border {border.name} has IPv6, and profile {profile} cannot have both families"
            yield Refusal(switch, f"{reason}; leave out prefix6")


def _blind_faults(inventory: Inventory, switch: str, profile: str) -> Iterator[Refusal]:
    """Frames of hosts and borders are held to their port; those of a trunk are told by the transit VLAN."""
    blind = inventory.switches[switch].blind_ports
    for kind, stations in (("host", inventory.hosts), ("border", inventory.borders)):
        for name, station in stations.items():
            for port in station.ports:
                if port.switch == switch and port.number in blind:
                    reason = f"{kind} {name} hangs on port {port.number}, which cannot be matched (matchesInPort: no)"
                    remedy = "use another port for it; this one can be a trunk"
                    yield Refusal(switch, f"{reason}, and profile {profile} tells by the port who sends; {remedy}")


def intent_faults(intent: Intent, switch: str, profile: str, can: Capabilities) -> Iterator[Refusal]:
    """Yield every reason why such a switch cannot make an intent true."""
    inventory = intent.inventory
    assert inventory is not None
    if not can.ipv6:
        yield from _family_faults(intent, inventory, switch, profile)
    if not reflects(inventory.switches[switch], can):
        yield from _hairpin_faults(intent, inventory, switch)


def _family_faults(intent: Intent, inventory: Inventory, switch: str, profile: str) -> Iterator[Refusal]:
    """A network touches a switch that has nodes of it, or that may lie on the way between others."""
    between = len(inventory.trunks(switch)) > 1
    here = {node.network for node in _nodes_here(intent, inventory, switch)}
    for key, network in intent.networks.items():
        if network.subnet6 is not None and (between or key in here):
            reason = f"network {key} has IPv4 and IPv6 (subnet6), and profile {profile} cannot have both"
            yield Refusal(switch, f"{reason}; leave out subnet6, or keep the network off this switch")


def _hairpin_faults(intent: Intent, inventory: Inventory, switch: str) -> Iterator[Refusal]:
    by_host: dict[str, list[Binding]] = {}
    for node in _nodes_here(intent, inventory, switch):
        by_host.setdefault(node.host, []).append(node)
    talking = {frozenset((policy.source, policy.target)) for policy in intent.policies.values()}
    for host, nodes in by_host.items():
        pairs = (
            f"{one.node} and {other.node}"
            for one, other in itertools.combinations(nodes, 2)
            if frozenset((one.network, other.network)) in talking
        )
        named = list(itertools.islice(pairs, NAMED_PAIRS))
        if named:
            more = sum(1 for _ in pairs)
            who = ", ".join(named) + (f" and {more} more pairs" if more else "")
            reason = f"{who} may talk and share {_ports(inventory.hosts[host], switch)} of host {host}"
            what = f"{switch} is not known to send a frame out of the port on which it came in"
            remedy = f"place them on different hosts, or set reflects: yes if odysseyctl switch probe {switch} finds so"
            yield Refusal(switch, f"{reason}; {what}: {remedy}")


def _ports(station: Station, switch: str) -> str:
    numbers = [str(port.number) for port in station.ports if port.switch == switch]
    return f"port {numbers[0]}" if len(numbers) == 1 else f"ports {' and '.join(numbers)}"


def notes(intent: Intent, switch: str, can: Capabilities) -> Iterator[str]:
    """Yield what the operator must do, and what is weaker here than the intent says."""
    inventory = intent.inventory
    assert inventory is not None
    for border in inventory.borders.values():
        if border.port_on(switch) is not None:
            for gateway in filter(None, (border.gateway, border.gateway6)):
                neighbour = f"static neighbour {gateway} at {format_mac(inventory.mac)}"
                yield f"border {border.name}: give the device {border.peer_address} the {neighbour}"
    for number, far in inventory.trunks(switch).items():
        if number in inventory.switches[switch].blind_ports:
            what = f"port {number} cannot be matched (matchesInPort: no), so what it receives is believed to come from"
            yield f"{what} switch {far.switch}; connect nothing else there"
    yield from _open_from_outside(intent, inventory, switch)
    yield from _on_both_kinds(inventory, switch)
    here = _nodes_here(intent, inventory, switch)
    if not here:
        return
    yield "returns are told by their source port: some can open connections (docs/security.md, Forged answers)"
    yield "sources are held to the subnet of their network, not to the address of the node"
    if any(node.phase is Phase.DRAINING for node in here):
        yield "draining nodes still get new connections: the switch does not tell them from others"
    if not can.icmp_errors:
        yield "ICMP errors are dropped: the switch does not match their type; all ends need the MTU of the fabric"
    asked_by_udp = {
        policy.target for policy in intent.policies.values() if any(one.protocol == "udp" for one in policy.services)
    }
    for service in intent.services.values():
        if service.network in asked_by_udp:
            yield f"{service.key}: a UDP server must be bound to the service address, or its clients drop the answers"
        if not service.pins and (service.slots or service.address6):
            yield f"{service.key}: clients on this switch get no member without pins"
        elif service.address6 is not None and can.ipv6:
            yield f"{service.key}: clients on this switch reach it by IPv4 only: pins are IPv4 prefixes"


def _on_both_kinds(inventory: Inventory, switch: str) -> Iterator[str]:
    """Yield who changes between this switch, which goes by pins, and one that goes by slots."""
    others = {name for name, one in inventory.switches.items() if one.profile not in SINGLE_TABLE_PROFILES}
    stations: list[Station] = [*inventory.hosts.values(), *inventory.borders.values()]
    if both := sorted(one.name for one in stations if switch in one.homes and not others.isdisjoint(one.homes)):
        reset = "a change to the other cable, and back, resets connections to service addresses"
        yield f"{named(both)}: {reset}, for Open vSwitch chooses other members; use two switches of one kind"


def _open_from_outside(intent: Intent, inventory: Inventory, switch: str) -> Iterator[str]:
    """Yield the reaches whose returns come in here, and of which nobody looks at the flags."""
    if all(one.profile in SINGLE_TABLE_PROFILES for one in inventory.switches.values()):
        return
    for policy in intent.policies.values():
        by_tcp = policy.to_border and not policy.looks_up and any(one.protocol == "tcp" for one in policy.services)
        if by_tcp and inventory.borders[policy.target].port_on(switch) is not None:
            opened = f"whoever {policy.source} reaches behind {policy.target} can connect to every TCP port of it"
            yield f"{opened}; let a firewall there pass only answers"


def _nodes_here(intent: Intent, inventory: Inventory, switch: str) -> list[Binding]:
    """Return the nodes of hosts on a switch."""
    hosts = {name for name, host in inventory.hosts.items() if switch in host.homes}
    return [node for node in intent.bindings.values() if node.host in hosts]

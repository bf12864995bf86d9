# SPDX-License-Identifier: AGPL-3.0-or-later
"""What single-table switches need to know of an intent: who sends where, and by which prefixes others are reached."""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass, field, replace
from functools import cached_property
from ipaddress import IPv4Network

from controller.entries.addresses import Address, Family, Prefix
from controller.entries.flows import VLAN_PRESENT, Action, Output, OutputInPort, SetField
from controller.intent.fabric import Binding, Border, Intent, Inventory, Network, Policy
from controller.intent.outside import Outside, outermost, union
from controller.profiles.openvswitch.reach import border_marks, marks
from controller.profiles.prefixes import Block, covers
from controller.profiles.single_table.ways import Homes, Way, Ways
from schemas import first_member

Terms = dict[str, int | tuple[int, int]]


@dataclass(frozen=True)
class FabricView:
    """What is the same for every switch."""

    intent: Intent
    inventory: Inventory
    ways: Ways
    families: tuple[Family, ...]
    icmp_errors: bool
    _blocks: dict[tuple[str, Family, bool], tuple[Block[Homes | None], ...]] = field(
        default_factory=dict, compare=False, repr=False
    )

    @cached_property
    def outside(self) -> Outside:
        """What lies behind which border."""
        return Outside(self.inventory.borders)

    @cached_property
    def marks(self) -> Mapping[str, int]:
        """The target MAC of frames for each border on trunks."""
        return border_marks(self.inventory.mac, self.inventory.borders)

    @cached_property
    def subnets(self) -> Mapping[Family, tuple[Prefix, ...]]:
        """The addresses of all networks, in the fewest prefixes."""
        networks = self.intent.networks.values()
        return {
            family: union(one for network in networks if (one := network.prefix_of(family)) is not None)
            for family in self.families
        }

    def ends(self, policy: Policy) -> tuple[Network | Border, Network | Border]:
        """Return who may open connections by a policy, and to whom."""
        networks, borders = self.intent.networks, self.inventory.borders
        client = borders[policy.source] if policy.from_border else networks[policy.source]
        return client, borders[policy.target] if policy.to_border else networks[policy.target]

    @cached_property
    def policies_of(self) -> Mapping[str, tuple[Policy, ...]]:
        """The policies of each network, by either end."""
        found: dict[str, list[Policy]] = {key: [] for key in self.intent.networks}
        for _, policy in sorted(self.intent.policies.items()):
            for end in {policy.source, policy.target} & found.keys():
                found[end].append(policy)
        return {key: tuple(policies) for key, policies in found.items()}

    @cached_property
    def nodes(self) -> Mapping[str, Sequence[Binding]]:
        """The nodes of each network."""
        found: dict[str, list[Binding]] = {key: [] for key in self.intent.networks}
        for binding in self.intent.bindings.values():
            found[binding.network].append(binding)
        return found

    @cached_property
    def nodes_at(self) -> Mapping[str, Mapping[str, Sequence[Binding]]]:
        """The nodes of each network that hang on a switch, by the name of the switch."""
        found: dict[str, dict[str, list[Binding]]] = {}
        for key, nodes in self.nodes.items():
            for node in nodes:
                for home in self.inventory.hosts[node.host].homes:
                    found.setdefault(home, {}).setdefault(key, []).append(node)
        return found

    @cached_property
    def answer_mark(self) -> int | None:
        """The target MAC on trunks of what may reach a node that is not admitted: answers, and TCP of its peers.

        None where switches share the fabric that neither set it nor ask for it: there no other prefix covers that node.
        """
        return marks(self.inventory.mac)[0] if self.ways.plain else None

    @cached_property
    def guarded(self) -> frozenset[str]:
        """The keys of the policies whose TCP returns come from ``ONLY_ANSWERS``, so that nodes drop a SYN among them.

        Not of networks that call each other by TCP: their returns stand above, and also take what the other opens.
        None beside Open vSwitch, which tells walks by the source MAC.
        """
        policies = [one for one in self.intent.policies.values() if self.ways.plain and not one.from_border]
        calls = {(one.source, one.target) for one in policies for port in one.services if port.protocol == "tcp"}
        return frozenset(one.key for one in policies if (one.target, one.source) not in calls)

    @cached_property
    def pins(self) -> Mapping[str, Mapping[IPv4Network, str]]:
        """Those of each network with a service.  A client that is not admitted yet has the member of its turn."""
        found = {key: dict(service.pins) for key, service in self.intent.services.items()}
        for policy in self.intent.policies.values():
            if (service := self.intent.services.get(policy.target)) is not None and service.slots:
                for node in self.nodes.get(policy.source, ()):
                    if not node.phase.serves:
                        found[policy.target][IPv4Network(node.address)] = first_member(service.slots, node.node)
        return found

    def homes(self, binding: Binding) -> Homes:
        """Return the homes of a node's host."""
        return self.ways.homes(self.inventory.hosts[binding.host])

    def blocks(self, network: Network, family: Family, *, answering: bool = True) -> tuple[Block[Homes | None], ...]:
        """Return the blocks of addresses of a network that have the same homes.

        They are the same on every switch, so that an address that nobody has goes astray nowhere.  Unless
        ``answering``, what belongs to dark nodes is labelled None.
        """
        key = (network.key, family, answering)
        if key not in self._blocks:
            self._blocks[key] = tuple(self._partition(network, family, answering))
        return self._blocks[key]

    def _partition(self, network: Network, family: Family, answering: bool) -> Iterator[Block[Homes | None]]:
        prefix = network.prefix_of(family)
        nodes = self.nodes[network.key]
        if prefix is None:
            return
        labels: list[Block[Homes | None]] = [
            Block(int(address), prefix.max_prefixlen, self.homes(node) if answering or node.phase.serves else _BARRED)
            for node in nodes
            if (address := node.address_of(family)) is not None
        ]
        for block in covers(labels, prefix):
            yield Block(block.value, block.length, None if block.label is _BARRED else block.label)


#: Stands for what must not be covered; no switch has such a name.
_BARRED = Homes(("-",), ())


@dataclass(frozen=True, slots=True)
class Target:
    """Where packets for a block of addresses go: the port, and what is done with those that came in at another one.

    ``node``: it is delivered here.  ``place`` is the length of the place behind a border in which the block lies.
    """

    value: int
    length: int
    actions: tuple[Action, ...]
    port: int
    node: str | None = None
    place: int | None = None

    @property
    def rank(self) -> int:
        """The length of the prefix by which it is decided where packets go."""
        return self.length if self.place is None else self.place

    @classmethod
    def of(cls, value: int, length: int, sets: tuple[Action, ...], port: int, node: str | None = None) -> Target:
        """Set what is to be set, and send."""
        return cls(value, length, (*sets, Output(port)), port, node)

    def term(self, family: Family) -> tuple[int, int]:
        """Return value and mask of the destination."""
        return Block(self.value, self.length, None).term(family.bits)

    def sent_from(self, mac: int | None) -> Target:
        """Return the same with another source MAC; None: with the one that the frame has."""
        vlan, _, *rest = self.actions  # as ``_rewrite`` and ``_into`` order them
        return replace(self, actions=(vlan, *rest) if mac is None else (vlan, SetField("eth_src", mac), *rest))

    def back(self) -> tuple[Action, ...]:
        """Return the actions where it came in at this port."""
        return (*self.actions[:-1], OutputInPort())


@dataclass(frozen=True, slots=True)
class Source:
    """Who sends into a switch: ``bases`` are how its frames look, without the address, one for each way in.

    ``prefixes`` are its addresses, disjoint; ``entering`` the ports of hosts by which they come, with the nodes behind
    each.
    """

    key: str
    bases: tuple[Terms, ...]
    prefixes: tuple[Prefix, ...]
    entering: Mapping[int, frozenset[str]]


@dataclass(frozen=True)
class SwitchView:
    """One switch, ``name``; ``reflects``: it can send back out of the ingress port."""

    fabric: FabricView
    name: str
    reflects: bool
    _targets: dict[tuple[str, Family, bool], tuple[Target, ...]] = field(
        default_factory=dict, compare=False, repr=False
    )

    @cached_property
    def here(self) -> Mapping[str, tuple[tuple[Binding, int], ...]]:
        """The nodes of each network that are delivered here, with the port."""
        found: dict[str, list[tuple[Binding, int]]] = {}
        for key, nodes in self._nodes.items():
            for node in nodes:
                port = self.fabric.ways.port(self.name, self.fabric.inventory.hosts[node.host])
                if port is not None:
                    found.setdefault(key, []).append((node, port))
        return {key: tuple(nodes) for key, nodes in found.items()}

    @cached_property
    def entering(self) -> Mapping[str, Mapping[int, frozenset[str]]]:
        """The ports here by which each network sends, with its nodes there."""
        found: dict[str, dict[int, set[str]]] = {key: {} for key in self._nodes}
        for key, nodes in self._nodes.items():
            for node in nodes:
                for port in self.fabric.inventory.hosts[node.host].ports:
                    if port.switch == self.name:
                        found[key].setdefault(port.number, set()).add(node.node)
        return {key: {number: frozenset(nodes) for number, nodes in ports.items()} for key, ports in found.items()}

    @property
    def _nodes(self) -> Mapping[str, Sequence[Binding]]:
        return self.fabric.nodes_at.get(self.name, {})

    def of_network(self, network: Network, family: Family) -> Source | None:
        """Return a network as a source, None where it does not send into this switch."""
        prefix, entering = network.prefix_of(family), self.entering.get(network.key)
        if prefix is None or entering is None or network.vlan is None:
            return None
        base: Terms = {"vlan_vid": VLAN_PRESENT | network.vlan, "eth_type": family.eth_type}
        return Source(network.key, (base,), (prefix,), entering)

    def of_border(self, border: Border, family: Family, within: tuple[Prefix, ...] = ()) -> Source | None:
        """Return a border as a source, or what it has of some prefixes; None where it has no port here.

        Addresses in its places that lie elsewhere are dropped before.
        """
        prefixes = outermost(part for part, _ in self.fabric.outside.parts(border.name, family, within))
        ports = [port.number for port in border.ports if port.switch == self.name]
        if not prefixes or not ports or border.vlan is None:
            return None
        frame: Terms = {"vlan_vid": VLAN_PRESENT | border.vlan, "eth_dst": self.fabric.inventory.mac}
        bases = tuple(frame | {"in_port": port, "eth_type": family.eth_type} for port in ports)
        return Source(border.name, bases, prefixes, {})

    def to_node(self, node: Binding, port: int, family: Family) -> Target | None:
        """Return how a node is delivered here, None where it has no address of the family."""
        address = node.address_of(family)
        if address is None:
            return None
        return Target.of(
            int(address), address.max_prefixlen, self._rewrite(self._vlan(node), node.mac), port, node.node
        )

    def to_network(self, network: Network, family: Family, *, answering: bool = False) -> tuple[Target, ...]:
        """Return how all of a network is reached; with ``answering`` also what only gets answers."""
        key = (network.key, family, answering)
        if key not in self._targets:
            nodes = self.here.get(network.key, ())
            here = (self.to_node(node, port, family) for node, port in nodes if answering or node.phase.serves)
            covered = self._covered(network, family, answering)
            self._targets[key] = (*(target for target in here if target is not None), *covered)
        return self._targets[key]

    def _covered(self, network: Network, family: Family, answering: bool) -> Iterator[Target]:
        """Yield the prefixes that go to trunks.  What is delivered here does not count: its own entries win."""
        prefix = network.prefix_of(family)
        if prefix is None:
            return
        labelled: list[Block[Way | None]] = []
        mark = self.fabric.answer_mark
        for block in self.fabric.blocks(network, family, answering=answering or mark is not None):
            if block.label is None:
                labelled.append(Block(block.value, block.length, None))
            elif self.name not in block.label.up and (way := self.fabric.ways.onward(self.name, block.label)):
                labelled.append(Block(block.value, block.length, way))
        for cover in covers(labelled, prefix):
            sets = self._into(cover.label, mark if answering and mark is not None else self.fabric.inventory.mac)
            yield Target.of(cover.value, cover.length, sets, cover.label.trunk)

    def to_border(self, border: Border, family: Family, within: tuple[Prefix, ...] = ()) -> tuple[Target, ...]:
        """Return how all of what lies behind a border is reached, or what it has of some prefixes."""
        if (way := self.way_to(border)) is None:
            return ()
        return tuple(
            replace(Target.of(int(part.network_address), part.prefixlen, *way), place=place.prefixlen)
            for part, place in self.fabric.outside.parts(border.name, family, within)
        )

    def way_to(self, border: Border) -> tuple[tuple[Action, ...], int] | None:
        """Return what is set in frames for a border, and the port; None where there is no way."""
        ways = self.fabric.ways
        if (port := ways.port(self.name, border)) is not None and border.vlan is not None:
            return self._rewrite(border.vlan, border.peer_mac), port
        way = ways.onward(self.name, ways.homes(border))
        if way is None:
            return None
        return self._into(way, self.fabric.marks[border.name]), way.trunk

    def to_member(self, node: Binding, address: Address) -> Target | None:
        """Return how a node is reached under the address of its service, None where it is not."""
        value, length, ways = int(address), address.max_prefixlen, self.fabric.ways
        host = self.fabric.inventory.hosts[node.host]
        if (port := ways.port(self.name, host)) is not None:
            return Target.of(value, length, self._rewrite(self._vlan(node), node.mac), port, node.node)
        way = ways.onward(self.name, ways.homes(host))
        if way is None:
            return None
        return Target.of(value, length, self._into(way, node.mac), way.trunk)

    def _into(self, way: Way, mac: int) -> tuple[Action, ...]:
        """Return what is set on the way into a trunk.  Beyond it the target MAC is believed, so no sender's stays."""
        transit = VLAN_PRESENT | self.fabric.inventory.transit_vlan
        return (SetField("vlan_vid", transit), SetField("eth_src", way.source), SetField("eth_dst", mac))

    def _rewrite(self, vlan: int, mac: int) -> tuple[Action, ...]:
        fabric_mac = self.fabric.inventory.mac
        return (
            SetField("vlan_vid", VLAN_PRESENT | vlan),
            SetField("eth_src", fabric_mac),
            SetField("eth_dst", mac),
        )

    def _vlan(self, node: Binding) -> int:
        vlan = self.fabric.intent.networks[node.network].vlan
        assert vlan is not None  # its host is attached with tags
        return vlan

# SPDX-License-Identifier: AGPL-3.0-or-later
"""Table 10 of the Open vSwitch pipeline: what may talk to what (``docs/fabric.md``)."""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Iterator
from dataclasses import dataclass

from controller.entries.addresses import FAMILIES, Address, Family, family_of, term
from controller.entries.flows import (
    FRAG_ANY,
    PROTO_TCP,
    PROTO_UDP,
    SYN_WITHOUT_ACK,
    Action,
    FlowEntry,
    Goto,
    Kind,
    Match,
    SetField,
    crc_owner,
    make_cookie,
    match,
)
from controller.intent.fabric import Border, Intent, Inventory, Network, Policy
from controller.intent.outside import Outside

TABLE_OUTSIDE = 9
TABLE_POLICY = 10
TABLE_SERVICE = 20
TABLE_DELIVER = 30

DARK_BIT = 1 << 15  # of register 0
BORDER_BIT = 1 << 16  # of register 0
SERVICE_BIT = 1 << 17  # of register 0: the source address is that of a service, which opens no connection
DARK_OR_NOT = 0xFFFFFFFF & ~DARK_BIT
SERVICE_OR_NOT = 0xFFFFFFFF & ~SERVICE_BIT
WHATEVER = DARK_OR_NOT & SERVICE_OR_NOT
RETURN_TRAFFIC = 1  # value of register 1

_OPENS = (Goto(TABLE_SERVICE),)
_PASSES = (Goto(TABLE_DELIVER),)
_RETURNS = (SetField("reg1", RETURN_TRAFFIC), Goto(TABLE_DELIVER))
# Added to priorities, so that never two entries of one priority can match a packet:
_RESOLVER = 20  # a reach may open the same port of the same address
_OUTWARD = 1  # a match of the border does not say that the target is of no network, though table 9 sees to it

Terms = dict[str, int | tuple[int, int]]


@dataclass(frozen=True, slots=True)
class _End:
    """One side of a policy: the value of register 0 in what it sends, and what has its addresses."""

    register: int
    what: Network | Border

    @property
    def above(self) -> int:
        """What is added to the priorities of entries towards it."""
        return _OUTWARD if isinstance(self.what, Border) else 0

    def gets(self, family: Family) -> Terms | None:
        """Return how packets to it look, None where it has no address of the family.  Table 9 has told the border."""
        prefix = self.what.prefix_of(family)
        if prefix is None:
            return None
        there: Terms = {"eth_type": family.eth_type}
        return there | ({family.target: term(prefix)} if isinstance(self.what, Network) else {"reg4": self.register})


@dataclass(frozen=True, slots=True)
class _Way:
    """How packets of a policy look: ``there``, towards its ports, and ``back``."""

    family: Family
    there: Terms
    back: Terms


def policy_table(intent: Intent, inventory: Inventory) -> Iterator[FlowEntry]:
    """Return table 10; it is the same on every switch."""
    generation = intent.generations.get("inventory", 0)
    base = make_cookie(Kind.BASE, 0, generation)
    for family in FAMILIES:
        # Open vSwitch shows no ports of any fragment (ovs-ofctl(8), "frags"), so a first one passes no other entry.
        fragment = match(eth_type=family.eth_type, ip_frag=(FRAG_ANY, FRAG_ANY))
        yield FlowEntry(TABLE_POLICY, 400, fragment, (), base)
    yield FlowEntry(TABLE_POLICY, 0, match(), (), base)
    for border in inventory.borders.values():
        denied = match(reg0=(BORDER_BIT | border.number, WHATEVER))
        yield FlowEntry(TABLE_POLICY, 10, denied, (), make_cookie(Kind.BORDER, crc_owner(border.name), generation))
    yield from _denials(intent, Outside(inventory.borders))
    paired: set[frozenset[int]] = set()
    for key in sorted(intent.policies):
        policy = intent.policies[key]
        client, server = _ends(policy, intent, inventory)
        cookie = make_cookie(Kind.POLICY, crc_owner(key), intent.generations.get(key, 0))
        # A policy in the other direction needs the same ICMP entries: the first policy by key owns them.
        pair = frozenset((client.register, server.register))
        first = pair not in paired and not policy.looks_up
        if first:
            paired.add(pair)
        service = intent.services.get(policy.target) if client != server else None
        for way in _ways(policy, client, server):
            address = None if service is None else service.address_of(way.family)
            for priority, what, actions in _services(policy, client, server, way, address):
                yield FlowEntry(TABLE_POLICY, priority, what, actions, cookie)
            for priority, what in _icmp_errors(client, server, way) if first else ():
                yield FlowEntry(TABLE_POLICY, priority, what, _PASSES, cookie)
        for what in _errors_of_routers(policy, client, server) if first else ():
            yield FlowEntry(TABLE_POLICY, 140, what, _PASSES, cookie)


def _denials(intent: Intent, outside: Outside) -> Iterator[FlowEntry]:
    """Yield the drops of each network: of what no policy opens, and of the local addresses that its reaches hold."""
    policies: defaultdict[str, list[Policy]] = defaultdict(list)
    for policy in intent.policies.values():
        policies[policy.source].append(policy)
    for key, network in intent.networks.items():
        sender = (network.number, WHATEVER)
        cookie = make_cookie(Kind.NETWORK, network.number, intent.generations.get(f"network/{key}", 0))
        yield FlowEntry(TABLE_POLICY, 10, match(reg0=sender), (), cookie)
        for family in FAMILIES:
            for prefix in outside.barred(policies[key], family) if network.prefix_of(family) is not None else ():
                there = match(reg0=sender, eth_type=family.eth_type, **{family.target: term(prefix)})
                yield FlowEntry(TABLE_POLICY, 350, there, (), cookie)


def _ends(policy: Policy, intent: Intent, inventory: Inventory) -> tuple[_End, _End]:
    def end(name: str, is_border: bool) -> _End:
        if is_border:
            return _End(BORDER_BIT | inventory.borders[name].number, inventory.borders[name])
        return _End(intent.networks[name].number, intent.networks[name])

    return end(policy.source, policy.from_border), end(policy.target, policy.to_border)


def _ways(policy: Policy, client: _End, server: _End) -> Iterator[_Way]:
    """Yield how packets of a policy look: for each family, and each prefix to which it is confined behind a border."""
    for family in FAMILIES:
        there, back = server.gets(family), client.gets(family)
        if there is None or back is None:
            continue
        if not policy.addresses:
            yield _Way(family, there, back)
        for prefix in policy.addresses:
            if family_of(prefix) is family:
                yield _Way(family, there | {family.target: term(prefix)}, back | {family.source: term(prefix)})


def _services(
    policy: Policy, client: _End, server: _End, way: _Way, address: Address | None
) -> Iterator[tuple[int, Match, tuple[Action, ...]]]:
    """Yield priority, match and actions; ``address`` is that of the service at which the clients ask.

    A UDP server that is bound to no address answers from its node's own one, which a client that asked the service
    does not take.  So answers get the address of the service.  Peers ask each other at their own addresses.
    """
    answered: tuple[Action, ...] = () if address is None else (SetField(way.family.source, int(address)),)
    asks = {**way.there, "reg0": (client.register, DARK_OR_NOT)}
    # Peers answer while they are dark.
    answers = {**way.back, "reg0": (server.register, WHATEVER if client == server else SERVICE_OR_NOT)}
    more = _RESOLVER if policy.looks_up else 0
    to_server, to_client = server.above + more, client.above + more
    for service in policy.services:
        if service.protocol == "tcp":
            source = {**answers, "ip_proto": PROTO_TCP, "tcp_src": service.port}
            yield 300 + to_server, match(**asks, ip_proto=PROTO_TCP, tcp_dst=service.port), _OPENS
            yield 210 + to_client, match(**source, tcp_flags=SYN_WITHOUT_ACK), ()
            yield 200 + to_client, match(**source), _RETURNS
        else:
            yield 300 + to_server, match(**asks, ip_proto=PROTO_UDP, udp_dst=service.port), _OPENS
            back = _RETURNS if policy.looks_up else (*answered, *_PASSES)
            yield 200 + to_client, match(**answers, ip_proto=PROTO_UDP, udp_src=service.port), back


def _icmp_errors(client: _End, server: _End, way: _Way) -> Iterator[tuple[int, Match]]:
    directions = ((client, server, way.there), (server, client, way.back))
    for source, target, there in directions[: 1 if client == server else 2]:
        for number in way.family.errors:
            what = match(**there, reg0=source.register, ip_proto=way.family.icmp, **{way.family.icmp_type: number})
            yield 150 + target.above, what


def _errors_of_routers(policy: Policy, client: _End, border: _End) -> Iterator[Match]:
    """Yield how the routers at a border tell of a narrow path to the ``addresses`` of a reach.

    Whoever is on that link could send the same in the name of those addresses; the world beyond it stays shut out.
    """
    for family in dict.fromkeys(map(family_of, policy.addresses)):
        link, back = border.what.prefix_of(family), client.gets(family)
        if link is not None and back is not None:
            error: Terms = {family.source: term(link), "ip_proto": family.icmp, family.icmp_type: family.too_big}
            yield match(**back, **error, reg0=border.register)

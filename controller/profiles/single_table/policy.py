# SPDX-License-Identifier: AGPL-3.0-or-later
"""The entries of the single-table pipeline that let in: who may send what to whom, and where it goes."""

from __future__ import annotations

from bisect import bisect_left, bisect_right
from collections.abc import Iterator, Mapping
from dataclasses import dataclass, field
from ipaddress import IPv4Network

from controller.entries.addresses import IPV4, Address, Family, term
from controller.entries.flows import (
    PROTO_TCP,
    PROTO_UDP,
    FlowEntry,
    Kind,
    Match,
    Term,
    crc_owner,
    full_mask,
    make_cookie,
    match,
)
from controller.intent.fabric import Border, Network, Policy
from controller.profiles.single_table.layers import (
    HAIRPIN,
    OF_BORDERS,
    OF_NETWORKS,
    OUTWARD,
    PIN_HAIRPIN,
    SERVICE_TO_SERVICE,
    SERVICES_OF_BORDERS,
    SERVICES_OF_NETWORKS,
    Layer,
    Layers,
)
from controller.profiles.single_table.view import Source, SwitchView, Target, Terms
from schemas import ONLY_ANSWERS

_PROTOCOLS = {"tcp": PROTO_TCP, "udp": PROTO_UDP}
_ANY_PORT = full_mask("in_port")


@dataclass(frozen=True, slots=True)
class _Shape:
    """The match of many entries that differ in the destination: its terms before and after that one."""

    field: str
    bits: int
    before: tuple[Term, ...]
    after: tuple[Term, ...]

    @classmethod
    def of(cls, terms: Terms, family: Family) -> _Shape:
        found = match(**terms, **{family.target: 0}).terms
        place = [term[0] for term in found].index(family.target)
        return cls(family.target, family.bits, found[:place], found[place + 1 :])

    def to(self, target: Target) -> Match:
        """Return the match for a destination."""
        if not target.length:  # a switch reports no term whose mask is empty
            return Match((*self.before, *self.after))
        mask = (1 << self.bits) - (1 << self.bits - target.length)
        return Match((*self.before, (self.field, target.value, mask), *self.after))


@dataclass(frozen=True)
class PolicyEntries:
    """All policies on one switch."""

    view: SwitchView
    _paired: set[frozenset[str]] = field(default_factory=set, compare=False, repr=False)

    def __iter__(self) -> Iterator[FlowEntry]:
        intent = self.view.fabric.intent
        for key in sorted(intent.policies):
            policy = intent.policies[key]
            # A policy in the other direction needs the same ICMP entries: the first policy by key owns them.
            pair = frozenset((policy.source, policy.target))
            first = pair not in self._paired and not policy.looks_up
            if first:
                self._paired.add(pair)
            for family in self.view.fabric.families:
                yield from self._of_one(policy, family, first)

    def _of_one(self, policy: Policy, family: Family, first: bool) -> Iterator[FlowEntry]:
        client, server = self.view.fabric.ends(policy)
        if client.prefix_of(family) is None or server.prefix_of(family) is None:
            return
        cookie = make_cookie(Kind.POLICY, crc_owner(policy.key), self._generation(policy.key))
        asks, answers = self._source(client, policy, family), self._source(server, policy, family)
        errors = self._errors(family) if first and self.view.fabric.icmp_errors else ()
        if asks is not None:
            layers, targets = _layers(client, server), self._targets(server, policy, family, answering=False)
            for terms in self._ports(policy, "dst"):
                peers = client is server and terms["ip_proto"] == PROTO_TCP
                opened = self._targets(server, policy, family, answering=True) if peers else targets
                yield from self._let(layers.of(policy, layers.opens), asks, opened, family, terms, cookie)
            for terms in errors:
                yield from self._let(layers.opens, asks, targets, family, terms, cookie)
            if isinstance(server, Network):
                yield from self._to_service(policy, asks, server, family)
        if answers is not None:
            layers = _layers(server, client)
            for terms in self._ports(policy, "src"):
                answering = policy.looks_up or terms["ip_proto"] == PROTO_TCP
                targets = self._targets(client, policy, family, answering=answering)
                if terms["ip_proto"] == PROTO_TCP and policy.key in self.view.fabric.guarded:
                    targets = tuple(target.sent_from(ONLY_ANSWERS) for target in targets)
                yield from self._let(layers.of(policy, layers.returns), answers, targets, family, terms, cookie)
            if client is not server:
                targets = self._targets(client, policy, family, answering=False)
                for terms in errors:
                    yield from self._let(layers.opens, answers, targets, family, terms, cookie)

    def _source(self, end: Network | Border, policy: Policy, family: Family) -> Source | None:
        if isinstance(end, Border):
            return self.view.of_border(end, family, policy.addresses)
        return self.view.of_network(end, family)

    def _targets(self, end: Network | Border, policy: Policy, family: Family, *, answering: bool) -> tuple[Target, ...]:
        if isinstance(end, Border):
            return self.view.to_border(end, family, policy.addresses)
        return self.view.to_network(end, family, answering=answering)

    def _generation(self, key: str) -> int:
        return self.view.fabric.intent.generations.get(key, 0)

    def _ports(self, policy: Policy, side: str) -> Iterator[Terms]:
        for service in policy.services:
            yield {"ip_proto": _PROTOCOLS[service.protocol], f"{service.protocol}_{side}": service.port}

    def _errors(self, family: Family) -> tuple[Terms, ...]:
        return tuple({"ip_proto": family.icmp, family.icmp_type: number} for number in family.errors)

    def _let(
        self, layer: Layer, source: Source, targets: tuple[Target, ...], family: Family, terms: Terms, cookie: int
    ) -> Iterator[FlowEntry]:
        """Let something go from a source to each target."""
        for base in _bases(source, family) if targets else ():
            shape = _Shape.of(base | terms, family)
            for target in targets:
                yield from self._entries(layer.at(target.rank), shape.to(target), source, target, cookie)

    def _entries(
        self, priority: int, what: Match, source: Source, target: Target, cookie: int, hairpin: int = HAIRPIN
    ) -> Iterator[FlowEntry]:
        yield FlowEntry(0, priority, what, target.actions, cookie)
        if self.view.reflects and source.entering.get(target.port, frozenset()) - {target.node}:
            back = Match((("in_port", target.port, _ANY_PORT), *what.terms))  # the first field of a match
            yield FlowEntry(0, priority + hairpin, back, target.back(), cookie)

    # Services: the member of a client is what its pin says

    def _to_service(self, policy: Policy, source: Source, server: Network, family: Family) -> Iterator[FlowEntry]:
        service = self.view.fabric.intent.services.get(server.key)
        if service is None or (address := service.address_of(family)) is None:
            return
        layers = SERVICES_OF_BORDERS if policy.from_border else SERVICES_OF_NETWORKS
        cookie = make_cookie(Kind.SERVICE, crc_owner(service.key), self._generation(service.key))
        there: Terms = {family.target: int(address)}
        pins = self.view.fabric.pins[server.key]
        pinned = _pinned(pins, source) if family is IPV4 else ()
        for pin, client, node in pinned:
            target = self.view.to_member(self.view.fabric.intent.bindings[node], address)
            if target is None:
                continue
            priority = layers.pinned.at(pin.prefixlen)
            for base in source.bases:
                for terms in self._ports(policy, "dst"):
                    what = base | {family.source: term(client)} | there | terms
                    yield from self._entries(priority, match(**what), source, target, cookie, PIN_HAIRPIN)
        for base in _bases(source, family):
            yield FlowEntry(0, layers.unpinned, match(**base, **there), (), cookie)
        own = self._own_service(source, family)
        if own is not None:
            for base in source.bases:
                what = base | there | {family.source: int(own)}
                yield FlowEntry(0, SERVICE_TO_SERVICE, match(**what), (), cookie)

    def _own_service(self, source: Source, family: Family) -> Address | None:
        """Return the service address from which the nodes of a source may answer."""
        service = self.view.fabric.intent.services.get(source.key)
        return None if service is None else service.address_of(family)


def _layers(source: Network | Border, target: Network | Border) -> Layers:
    """Return where entries of what goes from one end to another stand."""
    if isinstance(source, Border):
        return OF_BORDERS
    return OUTWARD if isinstance(target, Border) else OF_NETWORKS


def _bases(source: Source, family: Family) -> Iterator[Terms]:
    return (base | {family.source: term(prefix)} for base in source.bases for prefix in source.prefixes)


def _pinned(pins: Mapping[IPv4Network, str], source: Source) -> Iterator[tuple[IPv4Network, IPv4Network, str]]:
    """Yield the pins that concern the clients of a source: pin, clients, node.

    Of those that hold all of one of its prefixes only the longest counts.  A border has a prefix and a pin for each
    route, too many to compare each with each.
    """
    ordered, lengths = sorted(pins, key=_start), sorted({pin.prefixlen for pin in pins}, reverse=True)
    for prefix in source.prefixes:
        assert isinstance(prefix, IPv4Network)
        wider = (prefix.supernet(new_prefix=length) for length in lengths if length <= prefix.prefixlen)
        if (around := next((pin for pin in wider if pin in pins), None)) is not None:
            yield around, prefix, pins[around]
        first = bisect_left(ordered, _start(prefix), key=_start)
        for pin in ordered[first : bisect_right(ordered, int(prefix.broadcast_address), key=_start)]:
            if pin.prefixlen > prefix.prefixlen:
                yield pin, pin, pins[pin]


def _start(prefix: IPv4Network) -> int:
    return int(prefix.network_address)

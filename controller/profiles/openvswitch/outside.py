# SPDX-License-Identifier: AGPL-3.0-or-later
"""Table 9 of the Open vSwitch pipeline, and what borders may not send: behind which border an address lies."""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from ipaddress import ip_network

from controller.entries.addresses import FAMILIES, Family, Prefix, family_of, term
from controller.entries.flows import (
    PROTO_TCP,
    PROTO_UDP,
    FlowEntry,
    Goto,
    Kind,
    SetField,
    crc_owner,
    make_cookie,
    match,
)
from controller.intent.fabric import Border, Intent
from controller.intent.outside import LINK_LOCAL4, Outside, Spans, forges_link_local
from controller.profiles.openvswitch.nodes import TABLE_CLASSIFY
from controller.profiles.openvswitch.policy import BORDER_BIT, TABLE_OUTSIDE, TABLE_POLICY

#: The longest prefix wins: its length is added.
PLACES = 100
#: What no border leads to, however long its routes are: subnets of networks, and gateways of borders.
INSIDE = 300
#: Senders that no router may pass on (RFC 1812, 5.3.7; RFC 4291, 2.5.2 to 2.5.6 and 2.7).
MARTIANS = ("0.0.0.0/8", "127.0.0.0/8", "224.0.0.0/4", "255.255.255.255/32", "::/96", "::ffff:0:0/96", "ff00::/8")
LINK_LOCAL = ip_network("fe80::/10")


def outside_table(intent: Intent, outside: Outside) -> Iterator[FlowEntry]:
    """Return table 9; it is the same on every switch."""
    generation = intent.generations.get("inventory", 0)
    go_on = Goto(TABLE_POLICY)
    yield FlowEntry(TABLE_OUTSIDE, 0, match(), (go_on,), make_cookie(Kind.BASE, 0, generation))
    for name, border in outside.borders.items():
        cookie = make_cookie(Kind.BORDER, crc_owner(name), generation)
        tell = SetField("reg4", BORDER_BIT | border.number)
        for family in FAMILIES:
            for prefix in outside.behind(name, family):
                there = match(eth_type=family.eth_type, **{family.target: term(prefix)})
                yield FlowEntry(TABLE_OUTSIDE, PLACES + prefix.prefixlen, there, (tell, go_on), cookie)
            if (gateway := border.gateway_of(family)) is not None:
                there = match(eth_type=family.eth_type, **{family.target: int(gateway)})
                yield FlowEntry(TABLE_OUTSIDE, INSIDE, there, (go_on,), cookie)
    spans = {family: Spans(tuple(place.prefix for place in outside.places[family])) for family in FAMILIES}
    for cookie, family, subnet in _subnets(intent, spans):
        there = match(eth_type=family.eth_type, **{family.target: term(subnet)})
        yield FlowEntry(TABLE_OUTSIDE, INSIDE, there, (go_on,), cookie)


def stranger_entries(intent: Intent, outside: Outside, border: Border, port: int) -> Iterator[FlowEntry]:
    """Yield what drops frames of a border that claim to be from a network or from nobody, within its routes."""
    spans = {family: Spans(outside.behind(border.name, family)) for family in FAMILIES}
    for cookie, family, subnet in _subnets(intent, spans):
        claims = match(in_port=port, eth_type=family.eth_type, **{family.source: term(subnet)})
        yield FlowEntry(TABLE_CLASSIFY, INSIDE, claims, (), cookie)
    cookie = make_cookie(Kind.BORDER, crc_owner(border.name), intent.generations.get("inventory", 0))
    for prefix, terms in _nobody(intent, border):
        if spans[family := family_of(prefix)].overlap(prefix):
            claims = match(in_port=port, eth_type=family.eth_type, **{family.source: term(prefix)}, **terms)
            below = 2 if prefix == LINK_LOCAL4 else 1  # it holds the gateway of nodes, and equals must not overlap
            yield FlowEntry(TABLE_CLASSIFY, INSIDE - below, claims, (), cookie)


def _nobody(intent: Intent, border: Border) -> Iterator[tuple[Prefix, Mapping[str, int]]]:
    """Yield the senders that nobody behind a border can be, each with what else has to match."""
    assert intent.inventory is not None
    gateways = [border.gateway, border.gateway6]
    # Nodes only look a MAC address up by theirs, so a device that can be reached under it may have it too.
    if (of_nodes := intent.inventory.gateway).is_link_local and of_nodes not in border.prefix:
        gateways.append(of_nodes)
    yield from ((ip_network(one), {}) for one in (*MARTIANS, *gateways) if one is not None)
    local = (LINK_LOCAL, LINK_LOCAL4) if forges_link_local(intent, border) else (LINK_LOCAL,)
    # A router may tell of a narrow path from such an address.
    yield from ((prefix, {"ip_proto": protocol}) for prefix in local for protocol in (PROTO_TCP, PROTO_UDP))


def _subnets(intent: Intent, within: Mapping[Family, Spans]) -> Iterator[tuple[int, Family, Prefix]]:
    """Yield the subnets of networks that have addresses in some prefixes, with the cookie of the network."""
    for key, network in intent.networks.items():
        cookie = make_cookie(Kind.NETWORK, network.number, intent.generations.get(f"network/{key}", 0))
        for family in FAMILIES:
            subnet = network.prefix_of(family)
            if subnet is not None and within[family].overlap(subnet):
                yield cookie, family, subnet

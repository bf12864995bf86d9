# SPDX-License-Identifier: AGPL-3.0-or-later
"""What single-table switches drop of a network's frames, so that entries for whole prefixes let no more through."""

from __future__ import annotations

from collections.abc import Iterator
from dataclasses import dataclass
from ipaddress import ip_network

from controller.entries.addresses import Address, Family, Prefix, term
from controller.entries.flows import FlowEntry, Kind, crc_owner, make_cookie, match
from controller.intent.fabric import Border, Network
from controller.intent.outside import Spans, holds
from controller.profiles.single_table.layers import ELSEWHERE, FROM_SERVICE, INSIDE, OUTWARD_FROM_SERVICE
from controller.profiles.single_table.view import SwitchView, Terms


@dataclass(frozen=True)
class Barriers:
    """All barriers of one switch.

    A route such as 0.0.0.0/0 holds subnets of networks and places behind other borders, to which it must not lead.  And
    members of a service may answer from its address, but send nothing else from there.
    """

    view: SwitchView

    def __iter__(self) -> Iterator[FlowEntry]:
        for network in self.view.fabric.intent.networks.values():
            for family in self.view.fabric.families:
                source = self.view.of_network(network, family)
                for base in source.bases if source is not None else ():
                    yield from self._around_places(network, family, base)
                    yield from self._around_service(network, family, base)

    def _around_places(self, network: Network, family: Family, base: Terms) -> Iterator[FlowEntry]:
        """Drop, and count as denied, what is for addresses that other prefixes of the network's policies hold."""
        fabric = self.view.fabric
        cookie = make_cookie(Kind.NETWORK, network.number, self._generation(f"network/{network.key}"))
        used = {
            (end.name, prefix)
            for end, within, _ in self._contacts(network)
            if isinstance(end, Border)
            for prefix, _ in fabric.outside.parts(end.name, family, within)
        }
        spans = Spans(tuple(prefix for _, prefix in used))
        local = fabric.outside.barred(fabric.policies_of[network.key], family)
        for prefix in (*fabric.subnets[family], *self._gateways(family), *local):
            if spans.overlap(prefix):
                there = {family.target: term(prefix)}
                yield FlowEntry(0, INSIDE, match(**base, **there), (), cookie)
        for place in fabric.outside.places[family] if used else ():
            around = (prefix for border, prefix in used if border != place.border)
            if place.around is not None and any(holds(prefix, place.prefix) for prefix in around):
                there = {family.target: term(place.prefix)}
                yield FlowEntry(0, ELSEWHERE.at(place.prefix.prefixlen), match(**base, **there), (), cookie)

    def _around_service(self, network: Network, family: Family, base: Terms) -> Iterator[FlowEntry]:
        """Drop what members of a service would open, or report, from its address."""
        fabric = self.view.fabric
        service = fabric.intent.services.get(network.key)
        if service is None or (address := service.address_of(family)) is None:
            return
        cookie = make_cookie(Kind.SERVICE, crc_owner(service.key), self._generation(service.key))
        barred: dict[tuple[int, Prefix], None] = {}
        for end, within, is_client in self._contacts(network):
            if not is_client and not fabric.icmp_errors:
                continue
            if isinstance(end, Border):
                places = (place for _, place in fabric.outside.parts(end.name, family, within))
                barred |= {(OUTWARD_FROM_SERVICE.at(place.prefixlen), place): None for place in places}
            elif (subnet := end.prefix_of(family)) is not None:
                barred[FROM_SERVICE, subnet] = None
        for priority, prefix in barred:
            what = base | {family.source: int(address), family.target: term(prefix)}
            yield FlowEntry(0, priority, match(**what), (), cookie)

    def _contacts(self, network: Network) -> Iterator[tuple[Network | Border, tuple[Prefix, ...], bool]]:
        """Yield the other ends of a network's policies, the prefixes that count there, and whether it is the client."""
        for policy in self.view.fabric.policies_of[network.key]:
            client, server = self.view.fabric.ends(policy)
            is_client = policy.source == network.key
            yield server if is_client else client, policy.addresses, is_client

    def _gateways(self, family: Family) -> Iterator[Prefix]:
        borders = self.view.fabric.inventory.borders.values()
        return map(_alone, family.of(*(border.gateway_of(family) for border in borders)))

    def _generation(self, key: str) -> int:
        return self.view.fabric.intent.generations.get(key, 0)


def _alone(address: Address) -> Prefix:
    return ip_network(address)

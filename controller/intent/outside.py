# SPDX-License-Identifier: AGPL-3.0-or-later
"""Behind which border an address outside of the fabric lies: the longest prefix of all borders decides.  Pure.

Subnets of networks are never outside, whatever a route says: who uses this looks for them first.
"""

from __future__ import annotations

from bisect import bisect_right
from collections.abc import Iterable, Iterator, Mapping
from dataclasses import dataclass, field
from functools import cached_property
from ipaddress import collapse_addresses, ip_network, summarize_address_range
from itertools import chain

from controller.entries.addresses import FAMILIES, Address, Family, Prefix, family_of
from controller.intent.fabric import Border, Intent, Policy

LINK_LOCAL4 = ip_network("169.254.0.0/16")
LINK_LOCAL6 = ip_network("fe80::/10")
#: Who reaches "anything" means none of these: the metadata of a cloud, say, or whoever listens on the router's links.
LOCAL = (LINK_LOCAL4, LINK_LOCAL6, *map(ip_network, ("224.0.0.0/4", "255.255.255.255/32", "ff00::/8")))


@dataclass(frozen=True, slots=True)
class Place:
    """Addresses that lie behind a border, but for the places within.

    ``around`` is the border behind which the addresses around it lie, None where they lie behind none.
    """

    prefix: Prefix
    border: str
    around: str | None


@dataclass(frozen=True)
class Outside:
    """The places behind some borders, in the fewest prefixes that say so."""

    borders: Mapping[str, Border]
    _kept: dict[tuple[str, Family], tuple[Prefix, ...]] = field(default_factory=dict, compare=False, repr=False)

    @cached_property
    def places(self) -> Mapping[Family, tuple[Place, ...]]:
        """All places of a family, by their first address, those around before those within."""
        found: dict[Family, list[tuple[Prefix, str]]] = {family: [] for family in FAMILIES}
        for name, border in self.borders.items():
            for prefix in (border.prefix, border.prefix6, *border.routes):
                if prefix is not None:
                    found[family_of(prefix)].append((prefix, name))
        return {family: tuple(_places(prefixes)) for family, prefixes in found.items()}

    def border_of(self, address: Address) -> str | None:
        """Return the name of the border behind which an address lies, None where it lies behind none."""
        around = [place for place in self.places[family_of(address)] if address in place.prefix]
        return around[-1].border if around else None

    def behind(self, border: str, family: Family) -> tuple[Prefix, ...]:
        """Return the places behind a border."""
        key = (border, family)
        if key not in self._kept:
            self._kept[key] = tuple(place.prefix for place in self.places[family] if place.border == border)
        return self._kept[key]

    def parts(self, border: str, family: Family, within: Iterable[Prefix] = ()) -> Iterator[tuple[Prefix, Prefix]]:
        """Yield what some prefixes hold of the places behind a border, each with its place; without any, all places."""
        confined = tuple(within)
        if not confined:
            yield from ((place, place) for place in self.behind(border, family))
        for prefix in confined:
            if family_of(prefix) is not family:
                continue
            around = [place for place in self.places[family] if holds(place.prefix, prefix)]
            if around and around[-1].border == border:
                yield prefix, around[-1].prefix
            inside = (place for place in self.behind(border, family) if holds(prefix, place) and place != prefix)
            yield from ((place, place) for place in inside)

    def barred(self, policies: Iterable[Policy], family: Family) -> Iterator[Prefix]:
        """Yield what the reaches of one network hold of `LOCAL`, and neither they nor the inventory name; disjoint."""
        reaches = [one for one in policies if one.to_border]
        parts = [part for one in reaches for part, _ in self.parts(one.target, family, one.addresses)]
        for local in LOCAL:
            if any(holds(part, local) for part in parts):
                yield from _without(local, (*self._named_local, *parts))

    @cached_property
    def _named_local(self) -> tuple[Prefix, ...]:
        """What borders name of `LOCAL`; it is no place of its own where a route of the same border holds it."""
        named = (prefix for one in self.borders.values() for prefix in (one.prefix, one.prefix6, *one.routes))
        return tuple(one for one in named if one is not None and any(holds(local, one) for local in LOCAL))

    def strangers(self, border: str, family: Family) -> Iterator[Prefix]:
        """Yield the places of others next within those of a border."""
        return (place.prefix for place in self.places[family] if place.around == border)

    def gaps(self, border: str, family: Family) -> Iterator[Prefix]:
        """Yield exactly the addresses within places of a border that lie behind others, as disjoint prefixes."""
        own = self.behind(border, family)
        for stranger in self.strangers(border, family):
            yield from _without(stranger, own)


def forged_link_local(intent: Intent, border: Border) -> tuple[Prefix, ...]:
    """Return the link-local senders of IPv4 that a wide route lets in, and that nothing names behind this border.

    No router passes them on (RFC 3927, 2.7), but the link to one, or a resolver on it, may have such addresses.
    """
    asked = (one.addresses for one in intent.policies.values() if one.to_border and one.target == border.name)
    named = chain((border.prefix,), border.routes, chain.from_iterable(asked))
    wide = any(holds(route, LINK_LOCAL4) for route in border.routes)
    return tuple(_without(LINK_LOCAL4, named)) if wide else ()


def outermost(prefixes: Iterable[Prefix]) -> tuple[Prefix, ...]:
    """Return prefixes of one family without those that others hold."""
    found: list[Prefix] = []
    for prefix in sorted(prefixes, key=_order):
        if not found or not holds(found[-1], prefix):
            found.append(prefix)
    return tuple(found)


@dataclass(frozen=True)
class Spans:
    """Prefixes of one family in which others are looked up."""

    prefixes: tuple[Prefix, ...]

    @cached_property
    def _bounds(self) -> tuple[list[int], list[int]]:
        kept = outermost(self.prefixes)
        return [int(one.network_address) for one in kept], [int(one.broadcast_address) for one in kept]

    def overlap(self, prefix: Prefix) -> bool:
        """Tell whether any of them has an address of a prefix."""
        first, last = self._bounds
        place = bisect_right(first, int(prefix.broadcast_address)) - 1
        return place >= 0 and last[place] >= int(prefix.network_address)


def union(prefixes: Iterable[Prefix]) -> tuple[Prefix, ...]:
    """Return the fewest prefixes that hold exactly the addresses of some of one family."""
    return tuple(collapse_addresses(prefixes))  # type: ignore[type-var]  # all are of one family


def _order(prefix: Prefix) -> tuple[int, int]:
    return int(prefix.network_address), prefix.prefixlen


def holds(outer: Prefix, inner: Prefix) -> bool:
    """Tell whether a prefix lies in another, or is the same."""
    return outer.prefixlen <= inner.prefixlen and inner.network_address in outer


def _places(prefixes: Iterable[tuple[Prefix, str]]) -> Iterator[Place]:
    """Yield places, without those that change nothing because the addresses around lie behind the same border."""
    around: list[Place] = []
    for prefix, border in sorted(prefixes, key=lambda one: _order(one[0])):
        while around and not holds(around[-1].prefix, prefix):
            around.pop()
        outer = around[-1].border if around else None
        if outer != border:
            around.append(Place(prefix, border, outer))
            yield around[-1]


def _without(prefix: Prefix, holes: Iterable[Prefix]) -> Iterator[Prefix]:
    """Yield what is left of a prefix without those of the holes that lie in it."""
    start, address = int(prefix.network_address), type(prefix.network_address)
    for hole in outermost(one for one in holes if holds(prefix, one)):
        if start < int(hole.network_address):
            yield from summarize_address_range(address(start), hole.network_address - 1)
        start = int(hole.broadcast_address) + 1
    if start <= int(prefix.broadcast_address):
        yield from summarize_address_range(address(start), prefix.broadcast_address)

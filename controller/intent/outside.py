# SPDX-License-Identifier: AGPL-3.0-or-later
"""Behind which border an address outside of the fabric lies: the longest prefix of all borders decides.  Pure.

Subnets of networks are never outside, whatever a route says: who uses this looks for them first.
"""

from __future__ import annotations

from bisect import bisect_right
from collections.abc import Iterable, Iterator, Mapping
from dataclasses import dataclass, field
from functools import cached_property
from ipaddress import collapse_addresses, ip_network
from itertools import chain

from controller.entries.addresses import FAMILIES, Address, Family, Prefix, family_of
from controller.intent.fabric import Border, Intent

LINK_LOCAL4 = ip_network("169.254.0.0/16")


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

    def strangers(self, border: str, family: Family) -> Iterator[Prefix]:
        """Yield the places of others next within those of a border."""
        return (place.prefix for place in self.places[family] if place.around == border)

    def gaps(self, border: str, family: Family) -> Iterator[Prefix]:
        """Yield exactly the addresses within places of a border that lie behind others, as disjoint prefixes."""
        own = self.behind(border, family)
        for stranger in self.strangers(border, family):
            yield from _without(stranger, [prefix for prefix in own if holds(stranger, prefix)])


def forges_link_local(intent: Intent, border: Border) -> bool:
    """Tell whether a wide route lets in link-local senders of IPv4, and nothing names one behind this border.

    No router passes them on (RFC 3927, 2.7), but the link to one, or a resolver on it, may have such addresses.
    """
    asked = (one.addresses for one in intent.policies.values() if one.to_border and one.target == border.name)
    named = chain((border.prefix,), border.routes, chain.from_iterable(asked))
    wide = any(holds(route, LINK_LOCAL4) for route in border.routes)
    return wide and not any(holds(LINK_LOCAL4, prefix) for prefix in named)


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
    """Tell whether a prefix of the same family lies in another, or is the same."""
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


def _without(prefix: Prefix, holes: Iterable[Prefix]) -> list[Prefix]:
    left = [prefix]
    for hole in holes:
        parts = ((one.address_exclude(hole) if holds(one, hole) else (one,)) for one in left)  # type: ignore[arg-type]
        left = [part for found in parts for part in found]
    return left

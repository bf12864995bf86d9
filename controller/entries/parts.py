# SPDX-License-Identifier: AGPL-3.0-or-later
"""The entries of a switch in parts that switches and intents share.  Pure.

Most entries are the same on all switches, and a change touches few.  So what differs is found by looking at the parts
that differ: it takes as long as the change is large, not the fabric.
"""

from __future__ import annotations

from collections.abc import ItemsView, Iterable, Iterator, KeysView, Mapping, Sequence, ValuesView
from functools import cached_property, lru_cache

from controller.entries.flows import EntryKey, FlowEntry, TableSet

Entries = Mapping[EntryKey, FlowEntry]
#: Comparisons that are remembered: one update asks the same of most switches.
REMEMBERED_DIFFERENCES = 16


class Part:
    """Entries that are made together, known by its identity.  Raises ValueError if two have the same key."""

    def __init__(self, entries: Iterable[FlowEntry]) -> None:
        self.entries = TableSet.of(entries).entries

    @cached_property
    def by_owner(self) -> Mapping[int, Entries]:
        """Its entries by their cookie without generation."""
        found: dict[int, dict[EntryKey, FlowEntry]] = {}
        for key, entry in self.entries.items():
            found.setdefault(entry.owner, {})[key] = entry
        return found


class Parts(Entries):  # noqa: PLW1641  # no mapping has a hash
    """Parts that have no key in common; they are put together only for whoever looks at all of them.

    Those that are ``common`` other switches are likely to have too.
    """

    def __init__(self, own: Sequence[Part], common: Sequence[Part] = ()) -> None:
        self.own = own
        self.common = common
        self._count = sum([len(part.entries) for part in (*own, *common)])

    @cached_property
    def _whole(self) -> Entries:
        return TableSet.of((), standing=[part.entries for part in (*self.own, *self.common)]).entries

    def __len__(self) -> int:
        return self._count

    def __getitem__(self, key: EntryKey) -> FlowEntry:
        return self._whole[key]

    def __iter__(self) -> Iterator[EntryKey]:
        return iter(self._whole)

    def __eq__(self, other: object) -> bool:
        if isinstance(other, Parts):
            mine, theirs = apart(self, other)
            return mine == theirs
        return self._whole == other

    def keys(self) -> KeysView[EntryKey]:
        return self._whole.keys()

    def values(self) -> ValuesView[FlowEntry]:
        return self._whole.values()

    def items(self) -> ItemsView[EntryKey, FlowEntry]:
        return self._whole.items()


def apart(one: Entries, other: Entries) -> tuple[Entries, Entries]:
    """Return both without the entries that they have in common as the same objects.

    To look each entry up by its match takes many times as long.
    """
    if not (isinstance(one, Parts) and isinstance(other, Parts)):
        return _unshared(one, other), _unshared(other, one)
    own, common = _apart(*_others(one.own, other.own)), _remembered(*_others(one.common, other.common))
    return ({**own[0], **common[0]}, {**own[1], **common[1]}) if any(own) else common


def _others(one: Sequence[Part], other: Sequence[Part]) -> Iterator[tuple[Part, ...]]:
    shared = set(one).intersection(other)
    return (tuple([part for part in side if part not in shared]) for side in (one, other))


def _apart(one: tuple[Part, ...], other: tuple[Part, ...]) -> tuple[Entries, Entries]:
    mine, theirs = Parts(one), Parts(other)
    return _unshared(mine, theirs), _unshared(theirs, mine)


_remembered = lru_cache(maxsize=REMEMBERED_DIFFERENCES)(_apart)


def _unshared(one: Entries, other: Entries) -> Entries:
    shared = set(map(id, other.values()))
    return {key: entry for key, entry in one.items() if id(entry) not in shared}


def aligned(read: Entries, wanted: Parts) -> Parts:
    """Return entries that were read from a switch as those parts of ``wanted`` that they hold whole, and a rest."""
    held = read.items()
    own, common = ([part for part in parts if part.entries.items() <= held] for parts in (wanted.own, wanted.common))
    if len(whole := Parts(own, common)) == len(read):
        return whole
    return Parts((*own, Part(entry for key, entry in held if key not in whole)), common)


def owned_by(entries: Entries, owners: frozenset[int]) -> Entries:
    """Return the entries whose cookie, without generation, is in ``owners``."""
    if not isinstance(entries, Parts):
        return {key: entry for key, entry in entries.items() if entry.owner in owners}
    found: dict[EntryKey, FlowEntry] = {}
    for part in (*entries.own, *entries.common):
        for owner in part.by_owner.keys() & owners:
            found |= part.by_owner[owner]
    return found

# SPDX-License-Identifier: AGPL-3.0-or-later
"""How the nodes of one network are replaced, step by step. Values in, values out.

Repair, a host that is emptied, a rolling update, its canary and its undo are the same: some nodes are to leave, and
others come first. What is called for now follows from what stands alone, so it does not matter what was done before, by
whom, or how far it got.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass, field, replace

from odyssey.deciding.verdicts import Kind
from odyssey.model.state import ADMITTED, STANDBY
from odyssey.model.waits import PROVING, STARTING, Wait

COMING = "coming"


@dataclass(frozen=True, slots=True)
class Member:
    """A node: `phase` is admitted, standby, or coming while it is being started.

    `serves` tells whether it is healthy now, `proven` whether it has been so for long enough, and `known` is False
    where nobody can tell. It is `stranded` while it stands by on a host that cannot admit it. One that is only
    `presumed` to serve leaves before those that are seen to. One that is `needed` by a user that knows no newer ones
    is the last to be too many, and a successor that it has already stays beside it. One that has its `own`
    revision, because that has run on its data, is as good as one of any other. Of too many that are alike in all
    this, that of the highest `rank` goes. One that is `displaced` has to leave its host, and waits for no update.
    One that is `crowded` has a canary on its host, and makes way for it before those elsewhere.
    """

    name: str
    revision: int
    phase: str
    verdict: Kind = Kind.KEEP
    known: bool = True
    serves: bool = True
    proven: bool = True
    stranded: bool = False
    presumed: bool = False
    needed: bool = False
    own: bool = False
    rank: int = 0
    displaced: bool = False
    crowded: bool = False

    def fits(self, revision: int) -> bool:
        """Whether it fulfils the wish for a node of a revision."""
        return self.own or self.revision == revision


@dataclass(frozen=True, slots=True)
class Terms:
    """What is wanted: `count` admitted nodes of revision `wanted`, and `standby` ones of revision `safe`.

    At most `surge` more than wanted are admitted, and at most `unavailable` fewer serve. `canary` is how many nodes may
    have the wanted revision at most, None: all. While `paused` nobody gets it, but for so many that are `ahead`: it has
    run on their data. Nodes that are too many go `in_order`, from the highest down, where each has data of its own;
    else those first that do not serve. A revision that is `doubted` has a canary that has not passed, in a pause
    or not.
    """

    count: int
    standby: int = 0
    wanted: int = 1
    safe: int = 1
    surge: int = 1
    unavailable: int = 0
    canary: int | None = None
    paused: bool = False
    in_order: bool = False
    ahead: int = 0
    doubted: bool = False

    @property
    def beside(self) -> int:
        """How many old nodes serve beside a canary at least: one to compare it with, unless it may need the room."""
        return 0 if self.unavailable else min(1, self.count, self.surge)

    @property
    def spared(self) -> int:
        """How many old nodes stay until the canary is judged."""
        return 0 if self.canary is None else max(self.count - self.canary, self.beside)


@dataclass(frozen=True, slots=True)
class Move:
    """What to do now; all parts of it may be done at once.

    `remove` are nodes that do not serve, `withdraw` those for which others serve by now, and `retire` standby nodes
    that nobody needs. `start` tells how many nodes of which revision to start as standby. `waits` says what nothing can
    be done about yet.
    """

    remove: tuple[str, ...] = ()
    admit: tuple[str, ...] = ()
    withdraw: tuple[str, ...] = ()
    retire: tuple[str, ...] = ()
    start: Mapping[int, int] = field(default_factory=dict)
    waits: Wait | None = None

    def __bool__(self) -> bool:
        return bool(self.remove or self.admit or self.withdraw or self.retire or self.start)


def move(members: Sequence[Member], terms: Terms) -> Move:
    """The next step towards `terms`."""
    live = [member for member in members if member.verdict is not Kind.GONE]
    admitted = [member for member in live if member.phase == ADMITTED]
    keep = [member for member in admitted if member.verdict is Kind.KEEP]
    leave = [member for member in admitted if member.verdict is Kind.LEAVE]
    terms = _accompanied(admitted, len(keep), terms)
    wishes = _wishes(live, admitted, len(keep), terms)
    now = max(0, terms.count + terms.surge - len(admitted))
    reserve = _Reserve([member for member in live if member.phase != ADMITTED and member.verdict is Kind.KEEP])
    admit = [name for revision in wishes[:now] if (name := reserve.ready(revision)) is not None]
    missing = terms.count - terms.unavailable - len(admitted) - len(admit)
    # Any node is better than too few; the right one comes later.
    admit += [name for _ in range(missing) if (name := reserve.ready(terms.safe)) is not None]
    start: Counter[int] = Counter()
    for revision in wishes[len(admit) : now + terms.surge]:
        if not reserve.coming(revision):
            start[revision] += 1
    spare = reserve.left()
    if len(spare) < terms.standby and not start:  # those that shall serve come first
        start[terms.safe] += terms.standby - len(spare)
    surplus = [one for one in spare[terms.standby :] if not one.stranded] if not wishes else []
    unfit = [member for member in live if member.phase == STANDBY and member.verdict is Kind.LEAVE]
    waiting = None if not (leave or wishes) else _waits(terms, start, admit, live)
    return Move(
        remove=tuple(member.name for member in members if member.verdict is Kind.GONE and member.phase != COMING),
        admit=tuple(admit),
        withdraw=tuple(_withdrawn(admitted, keep, leave, terms)),
        retire=tuple(member.name for member in (*unfit, *surplus) if member.phase == STANDBY),
        start=dict(start),
        waits=waiting,
    )


def _accompanied(admitted: Sequence[Member], kept: int, terms: Terms) -> Terms:
    """The terms by which an old node comes where only doubted ones would stay. A drain exceeds the surge by it."""
    alone = all(member.revision == terms.wanted or member.displaced for member in admitted)
    if not (terms.doubted and terms.beside and alone and kept >= terms.count):
        return terms
    if kept > terms.count:  # they go first, also in a pause: else the old one would be the one too many
        return replace(terms, surge=0)
    return replace(terms, count=kept + 1, canary=kept)


def _wishes(live: Iterable[Member], admitted: Sequence[Member], kept: int, terms: Terms) -> list[int]:
    """The revisions of the nodes that are still to be admitted, in order."""
    # Those that stand by or are coming are what the wishes are fulfilled with, unless they cannot stay.
    used = (member for member in live if member.phase == ADMITTED or member.verdict is Kind.LEAVE)
    fresh = sum(member.revision == terms.wanted for member in used)
    staying = sum(not member.displaced for member in admitted)
    wishes: list[int] = []
    for number in range(terms.count - kept):
        new = number < terms.ahead or (not terms.paused and (terms.canary is None or fresh < terms.canary))
        if not new and staying + number >= terms.count:
            break  # an old one only where one is missing
        wishes.append(terms.wanted if new else terms.safe)
        fresh += new
    return wishes


class _Reserve:
    """Nodes that stand by or are coming, as they are given away."""

    def __init__(self, members: Iterable[Member]) -> None:
        self._members = sorted(members, key=lambda member: (member.phase == COMING, not member.serves))

    def _take(self, found: Iterable[Member]) -> Member | None:
        member = next(iter(found), None)
        if member is not None:
            self._members.remove(member)
        return member

    def ready(self, revision: int) -> str | None:
        """A node of a revision that can serve at once."""
        ready = (one for one in self._members if one.phase == STANDBY and one.serves and one.fits(revision))
        return member.name if (member := self._take(ready)) is not None else None

    def coming(self, revision: int) -> bool:
        """Whether a node of a revision is on its way; it is counted once."""
        return self._take(one for one in self._members if one.fits(revision) and not one.stranded) is not None

    def left(self) -> list[Member]:
        """Those that nobody took."""
        return list(self._members)


def _worth(member: Member, terms: Terms) -> tuple[bool, ...]:
    """Of those that have to leave, the one that is worth least goes first.

    A canary is compared with those that stay: beside one that failed before it, it would pass with the same fault.
    """
    return member.serves, not member.presumed, terms.doubted and member.revision == terms.safe, not member.crowded


def _withdrawn(admitted: Sequence[Member], keep: Sequence[Member], leave: Sequence[Member], terms: Terms) -> list[str]:
    """The nodes without which enough others serve, those first that do not."""
    serving = {member for member in admitted if member.serves and (member.proven or member.verdict is Kind.LEAVE)}
    room = len(serving) - (terms.count - terms.unavailable)
    old = {member for member in leave if member.revision != terms.wanted and not member.displaced}
    # An old one that has come for a displaced canary makes room for that one to go, not for another old one.
    spared = terms.spared + sum(one.displaced and one.revision == terms.wanted for one in leave if terms.canary)
    if len(leave) == len(old) <= spared:  # none of them goes, so new ones that are too many need not wait
        leave = ()
    names: list[str] = []
    proving = terms.paused and terms.count and any(member.revision == terms.wanted for member in keep)
    needed = sum(member.needed for member in keep) if terms.count else 0
    beyond = len(keep) - terms.count - (terms.surge if proving else min(terms.surge, needed))
    highest = sorted(keep, key=lambda one: one.rank)[::-1]
    order = highest if terms.in_order else sorted(highest, key=lambda one: (one.needed, one.serves, one.proven))
    surplus = order[: max(0, beyond)]
    if terms.in_order and len(admitted) > terms.count:  # a lower one that stopped now would not come back
        leave, surplus = (), [*reversed(admitted[terms.count :])]
    for member in sorted(leave, key=lambda one: _worth(one, terms)) or surplus:
        if not member.known or (member in old and len(old) <= spared):
            continue
        if member in serving:
            if room <= 0:
                continue
            room -= 1
        elif not serving and len(admitted) - len(names) <= terms.count - terms.unavailable:
            continue  # where none serves the cause is likely another one's, and this one may be well before any new one
        names.append(member.name)
        if member in old:
            old.remove(member)
    return names


def _waits(terms: Terms, start: Mapping[int, int], admit: Sequence[str], live: Iterable[Member]) -> Wait | None:
    if start or admit:
        return None
    if terms.paused:
        return Wait("it is paused")
    if any(member.phase == COMING for member in live):
        return STARTING
    return Wait("the canary is watched") if terms.canary is not None else PROVING

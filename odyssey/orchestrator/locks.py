# SPDX-License-Identifier: AGPL-3.0-or-later
"""Named locks taken all at once: two calls that touch different networks never wait for each other."""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Collection, Set

from odyssey.planning.builder import ALL_PLATFORMS


class LockTable:
    """Which call holds which objects.

    Objects of unfinished transactions count as held too (`also_held`), so a restart loses no lock: it follows from the
    store. All locks of a call are taken in one step, hence no deadlock.

    A call that waits long can `lend` what it holds. Then a change of the inventory may take it, and whoever
    `borrows`; for everybody else it stays held. What is lent `freely` is free for all of odysseyd's `own` goals.
    """

    def __init__(self, also_held: Callable[[], Set[str]]) -> None:
        self._holders: dict[str, str] = {}
        self._lent: dict[str, frozenset[str]] = {}
        self._freely: set[str] = set()
        self._overtaken: set[str] = set()
        self._also_held = also_held
        self._freed = asyncio.Condition()
        self.on_free: Callable[[Set[str]], None] = lambda _: None
        """Hears of what is released or lent."""

    def conflict(
        self, names: Collection[str], me: str | None = None, *, borrows: bool = False, own: bool = False
    ) -> str | None:
        """The first of `names` that others than `me` hold, and who, as text for people; None if all are free."""
        elsewhere = self._also_held()
        borrows = borrows or ("inventory" in names and ALL_PLATFORMS in names)
        for name in sorted(names):
            holder = self._holders.get(name) if borrows else self.holder(name)
            if holder not in (None, me) and not (own and holder in self._freely):
                return f"{name} (held by call {holder})"
            if name in elsewhere:
                return f"{name} (held by a transaction that is not finished: odysseyctl bus tx)"
        return None

    def holder(self, name: str) -> str | None:
        """The call that holds an object, or else has lent it."""
        return self._holders.get(name) or self.lender(name)

    def lender(self, name: str) -> str | None:
        """The call that has lent an object, whether or not somebody has borrowed it."""
        return next((one for one, lent in self._lent.items() if name in lent), None)

    def held_by(self, holder: str) -> frozenset[str]:
        """What one call holds."""
        return frozenset(name for name, one in self._holders.items() if one == holder)

    def taken(self, but: str = "", *, own: bool = False) -> frozenset[str]:
        """Everything that somebody holds, `but` for one call."""
        held = frozenset(name for name, holder in self._holders.items() if holder != but)
        free = {but, *(self._freely if own else ())}
        return held.union(self._also_held(), *(lent for holder, lent in self._lent.items() if holder not in free))

    def lent(self) -> frozenset[str]:
        """What can be borrowed now."""
        return frozenset[str]().union(*self._lent.values()).difference(self._holders, self._also_held())

    def take(self, names: Collection[str], holder: str, *, borrows: bool = False, own: bool = False) -> bool:
        """Take all of `names` for `holder`, who may have some of them, or none."""
        if self.conflict(names, holder, borrows=borrows, own=own) is not None:
            return False
        self._give(names, holder)
        return True

    def _give(self, names: Collection[str], holder: str) -> None:
        self._holders.update(dict.fromkeys(names, holder))
        self._overtaken.update(one for one, lent in self._lent.items() if not lent.isdisjoint(names))

    async def lend(self, holder: str, keep: Collection[str], *, freely: bool = False) -> None:
        """Lend everything that `holder` has but for `keep`, until `reclaim` or `release`."""
        self._lent[holder] = self.held_by(holder).difference(keep)
        if freely:
            self._freely.add(holder)
        await self._free(holder, keep)

    def was_borrowed(self, holder: str) -> bool:
        """Whether somebody has taken any of what `holder` is lending."""
        return holder in self._overtaken

    async def reclaim(self, holder: str) -> bool:
        """Wait until `holder` has back what it lent; tells whether somebody had any of it meanwhile."""
        self._freely.discard(holder)
        async with self._freed:
            await self._freed.wait_for(lambda: self._lent[holder].isdisjoint(self._holders))
            self._give(self._lent.pop(holder), holder)
        overtaken = holder in self._overtaken
        self._overtaken.discard(holder)
        return overtaken

    async def release(self, holder: str, keep: Collection[str] = ()) -> None:
        """Free everything that `holder` has but for `keep`, and wake those that wait."""
        self._lent.pop(holder, None)
        self._freely.discard(holder)
        self._overtaken.discard(holder)
        await self._free(holder, keep)

    async def _free(self, holder: str, keep: Collection[str]) -> None:
        before = self._holders
        self._holders = {name: other for name, other in before.items() if other != holder or name in keep}
        if len(self._holders) < len(before):  # else two that are turned away would wake each other without end
            self.on_free(before.keys() - self._holders.keys())
            async with self._freed:
                self._freed.notify_all()

    async def wait(self, seconds: float) -> None:
        """Wait until something was freed, at most `seconds`. Raises TimeoutError."""
        async with asyncio.timeout(seconds), self._freed:
            await self._freed.wait()

# SPDX-License-Identifier: AGPL-3.0-or-later
"""Named locks taken all at once: two calls that touch different networks never wait for each other."""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Collection, Set


class LockTable:
    """Which call holds which objects.

    Objects of unfinished transactions count as held too (`also_held`), so a restart loses no lock: it follows from the
    store. All locks of a call are taken in one step, hence no deadlock.
    """

    def __init__(self, also_held: Callable[[], Set[str]]) -> None:
        self._holders: dict[str, str] = {}
        self._also_held = also_held
        self._freed = asyncio.Condition()

    def conflict(self, names: Collection[str], me: str | None = None) -> str | None:
        """The first of `names` that others than `me` hold, and who, as text for people; None if all are free."""
        elsewhere = self._also_held()
        for name in sorted(names):
            if self._holders.get(name, me) != me:
                return f"{name} (held by call {self._holders[name]})"
            if name in elsewhere:
                return f"{name} (held by a transaction that is not finished: odysseyctl bus tx)"
        return None

    def holder(self, name: str) -> str | None:
        """The call that holds an object."""
        return self._holders.get(name)

    def taken(self, but: str = "") -> frozenset[str]:
        """Everything that somebody holds, `but` for one call."""
        return frozenset(name for name, holder in self._holders.items() if holder != but) | self._also_held()

    def take(self, names: Collection[str], holder: str) -> bool:
        """Take all of `names` for `holder`, who may have some of them, or none."""
        if self.conflict(names, holder) is not None:
            return False
        self._holders.update(dict.fromkeys(names, holder))
        return True

    async def release(self, holder: str, keep: Collection[str] = ()) -> None:
        """Free everything that `holder` has but for `keep`, and wake those that wait."""
        before = self._holders
        self._holders = {name: other for name, other in before.items() if other != holder or name in keep}
        if len(self._holders) < len(before):  # else two that are turned away would wake each other without end
            async with self._freed:
                self._freed.notify_all()

    async def wait(self, seconds: float) -> None:
        """Wait until something was freed, at most `seconds`. Raises TimeoutError."""
        async with asyncio.timeout(seconds), self._freed:
            await self._freed.wait()

# SPDX-License-Identifier: AGPL-3.0-or-later
"""One read for all who ask the same at the same time, as nodes do that start together."""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable, Hashable
from dataclasses import dataclass, field
from typing import Any, TypeVar
from weakref import WeakValueDictionary

T = TypeVar("T")


@dataclass
class _Reads:
    """The reads of one key, numbered from 1: the last that has `begun`, the last that has `ended`, and its outcome."""

    lock: asyncio.Lock = field(default_factory=asyncio.Lock)
    begun: int = 0
    ended: int = 0
    value: Any = None
    error: Exception | None = None


class SharedReads:
    """No cache: each caller gets the outcome of a read that began after its call, and so sees its own writes."""

    def __init__(self) -> None:
        self._keys: WeakValueDictionary[Hashable, _Reads] = WeakValueDictionary()

    async def get(self, key: Hashable, read: Callable[[], Awaitable[T]]) -> T:
        """Return or raise what `read` does, or that of another caller with the same key. Do not change the value."""
        reads = self._keys.setdefault(key, _Reads())
        too_old = reads.begun
        async with reads.lock:
            if reads.ended <= too_old:
                await asyncio.sleep(0)  # for those who ask in the same turn of the event loop
                reads.begun += 1
                try:
                    reads.value, reads.error = await read(), None
                except Exception as error:  # raised below, for each caller
                    reads.error = error
                reads.ended = reads.begun
            if reads.error is not None:
                raise reads.error
            value: T = reads.value
            return value

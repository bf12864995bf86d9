# SPDX-License-Identifier: AGPL-3.0-or-later
"""Which part of the event log somebody wants to see; the events themselves come by a subscription."""

from __future__ import annotations

import math
from collections.abc import AsyncIterator
from datetime import datetime
from typing import Any

from odyssey.api.method import Answer, Asked, Params, answers
from rdmp.events import Event, EventLog, matches
from rdmp.moment import rfc3339
from rdmp.rpc import RpcError

_SEARCHED = 20_000
"""Events in which it is looked why a node went."""
_BATCH = 500
"""Events that are read at once, so that nobody waits long behind a search of the whole log."""


class EventQueries:
    """Answers from the event log."""

    def __init__(self, log: EventLog) -> None:
        self._log = log

    @answers("event.range")
    async def range(self, asked: Asked) -> Answer:
        """The indexes of the `first` and `last` event of some `topics` (patterns), and of the `newest` of all.

        `since` and `until` are RFC 3339 times, `from` an index, `count` asks for so many of the last ones. Without a
        match `first` and `last` are missing.
        """
        params = asked.params
        topics, start, count = params.get("topics", [">"]), params.get("from", 1), params.get("count", 0)
        since, until = _moment(params, "since"), _moment(params, "until")
        newest = await self._log.last_index()
        found: list[int] = []
        async for event in backwards(self._log, start, newest):
            if since is not None and event.time < since:
                break
            if (until is None or event.time <= until) and any(matches(one, event.topic) for one in topics):
                found = [event.index, *found[-1:]]
                count -= 1
                if count == 0:
                    break
        return _range(found, newest)


async def backwards(log: EventLog, start: int, end: int, most: float = math.inf) -> AsyncIterator[Event]:
    """The events that are kept with indexes from `end` down to `start`; no more are read after `most`."""
    while most > 0 and (batch := await log.read_back(end, _BATCH)):
        for event in batch:
            if event.index < start:
                return
            yield event
        end, most = batch[-1].index - 1, most - len(batch)


async def farewell(log: EventLog, node: str, *, before: bool = False) -> Event | None:
    """The event that tells why a node had to go; None if none is kept.

    With `before` a later node of the name is passed over.
    """
    retired = None
    newest = await log.last_index()
    async for event in backwards(log, 1, newest, _SEARCHED):
        if event.data.get("node") != node:
            continue
        if event.topic in ("node.withdrawn", "node.fenced", "task.done", "task.failed"):
            return event
        if event.topic == "node.retired":  # one that stood by was not withdrawn before
            retired = event
        elif event.topic in ("node.standby", "node.admitted") and (retired is not None or not before):
            return retired
    return retired


def _range(found: list[int], newest: int) -> dict[str, Any]:
    return {"newest": newest, **({"first": found[0], "last": found[-1]} if found else {})}


def _moment(params: Params, key: str) -> str | None:
    """The time as the log writes it, so that texts compare like times."""
    if (value := params.get(key)) is None:
        return None
    try:
        return rfc3339(datetime.fromisoformat(value).timestamp(), 3)
    except (ValueError, OverflowError) as error:  # RFC 3339 knows more seconds than Python
        raise RpcError("invalid", f"$.{key}: found {value!r}, must be a time that there is") from error

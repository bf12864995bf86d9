# SPDX-License-Identifier: AGPL-3.0-or-later
"""Of what a participant may tell: itself, and what is its own; and how much. No clock."""

from __future__ import annotations

import json
from collections.abc import Callable, Mapping
from typing import Any

from odyssey.api.roles import Subject
from rdmp.ratelimit import RateLimiter
from rdmp.roles import ROLES
from rdmp.rpc import RpcError

DECIDED = frozenset({
    "node.admitted", "node.standby", "node.withdrawn", "node.retired", "node.weighed", "node.fenced", "node.released",
    "rollout.changed", "host.use", "host.lost", "place.use", "switch.maintenance",
})  # fmt: skip
"""Topics of decisions among those that participants may publish: only the orchestrator tells of these."""
_SELF = {"agent": "host", "controller": "controller"}
"""Where the data of a participant's event name the participant."""
BURST_MINUTES = 20
"""A participant may tell at once what it may tell in so many minutes."""
EVENT_BYTES = 2048
"""So much of a large event counts as one event."""
_PARTICIPANTS = frozenset(name for name, role in ROLES.items() if role.participates)
_RATED = _PARTICIPANTS - {"controller"}
"""Not the controller: it speaks for all switches, and the event that wakes a network must not wait."""
_RATES_KEPT = 10_000


class EventRate:
    """Keeps one participant from pushing the cluster's history out of the log before anybody has read it."""

    def __init__(self, per_minute: int) -> None:
        self._per_minute = per_minute
        self._rates = RateLimiter(BURST_MINUTES * per_minute, per_minute, _RATES_KEPT)

    def charge(self, publisher: Subject, data: Mapping[str, Any], now: float) -> None:
        """Count an event at `now` (s, monotonic). Raises RpcError `overloaded`: its publisher sends it again later."""
        if publisher.role not in _RATED:
            return
        who = f"{publisher.role}/{publisher.name}"
        if self._rates.wait(who, now):
            text = f"{who} tells more than {self._per_minute} events a minute ([limits] participant_events)"
            raise RpcError("overloaded", text)
        self._rates.charge(who, now, len(json.dumps(data)) // EVENT_BYTES)


def misuse(publisher: Subject, topic: str, data: Mapping[str, Any], host_of: Callable[[str], str | None]) -> str | None:
    """Why a participant may not tell this, None if it may; `host_of` gives the host of a node that there is.

    A node that there is no more is nobody's: what its host told of its end may come late.
    """
    who = f"{publisher.role}/{publisher.name}"
    if "node" in data and publisher.role in _PARTICIPANTS - {"agent"}:
        return f"{who} has no nodes, and speaks of none"
    key = _SELF.get(publisher.role)
    if topic.startswith("participant.") and publisher.role in _PARTICIPANTS:
        for field in ("name", *_SELF.values()):
            if data.get(field, publisher.name) != publisher.name:
                return f"{who} speaks for itself only, not for {field} {data[field]}"
    if key is None:
        return None
    if topic in DECIDED:
        return f"{topic} tells of a decision, and {who} decides nothing"
    if (named := data.get(key, publisher.name)) != publisher.name:
        return f"{who} speaks for itself only, not for {key} {named}"
    node = data.get("node", "")
    if not isinstance(node, str):
        return f"{who} names no node: {node!r}"
    host = host_of(node)
    if host not in (None, publisher.name):
        return f"{who} speaks of its own nodes only; node {node} is on host {host}"
    return None

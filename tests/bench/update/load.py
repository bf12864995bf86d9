# SPDX-License-Identifier: AGPL-3.0-or-later
"""What both orchestrators have to do: the same nodes on the same hosts, and the same requests meanwhile."""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from dataclasses import asdict, dataclass
from typing import Any

NODES = 12
AT_ONCE = 3
"""Nodes that are replaced at a time."""
RATE = 40.0
"""Requests a second of each kind: over new connections, and over kept ones."""
KEPT = 8
CALM = 5.0
"""Seconds of requests before and after what is measured."""


@dataclass(frozen=True, slots=True)
class Result:
    """One run: how long it took until all nodes were as wanted, and what became of the requests."""

    name: str
    seconds: float
    sent: int
    failed: int
    reset: int
    """Of the failed ones, those whose connection the other end broke off."""

    def to_json(self) -> dict[str, Any]:
        return asdict(self)


def result(name: str, seconds: float, summaries: Iterable[Mapping[str, Any]], errors: Iterable[str]) -> Result:
    """Add up what the programs of `lab/demo/traffic.py` counted."""
    told, texts = list(summaries), list(errors)
    reset = sum("reset" in text.lower() or "RemoteDisconnected" in text for text in texts)
    return Result(name, round(seconds, 1), sum(one["sent"] for one in told), sum(one["failed"] for one in told), reset)

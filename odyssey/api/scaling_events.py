# SPDX-License-Identifier: AGPL-3.0-or-later
"""What a scaling event has to pass before it is stored, whether it comes over the bus or as an alert."""

from __future__ import annotations

import time
from collections import Counter
from collections.abc import Mapping
from typing import Any

import schemas
from odyssey.api.roles import AccessRole, Permission, Subject, authorise
from odyssey.model.faults import fault
from odyssey.model.thresholds import EVENT
from odyssey.state.view import StateView
from rdmp.ratelimit import RateLimiter
from rdmp.rpc import RpcError
from schemas import Fault

PREFIX = "scaling."
BURST_SECONDS = 5
"""A publisher may send at once what it may send in so many seconds."""
MAX_CHARACTERS = 4096
"""Of the data: twice the largest that is valid. Listing the faults of much more would keep others waiting."""
_RATES_KEPT = 10_000


class ScalingEvents:
    """The checks, in an order that tells nobody of a network for which he may not publish."""

    def __init__(self, view: StateView, roles: tuple[AccessRole, ...], per_second: int) -> None:
        """`per_second` events are taken from each publisher for each network."""
        self._view = view
        self._roles = roles
        self._per_second = per_second
        self._rates = RateLimiter(BURST_SECONDS * per_second, 60 * per_second, _RATES_KEPT)
        self.results = Counter(dict.fromkeys(("accepted", "forbidden", "invalid", "overloaded"), 0))
        """How many events were accepted, or refused with each code."""

    def check(self, publisher: Subject, topic: str, data: Mapping[str, Any]) -> None:
        """Raise RpcError `forbidden`, `invalid` or `overloaded` unless this may be stored now."""
        try:
            names = self.metrics(publisher, topic)
            if self._rates.wait(f"{publisher.role}/{publisher.name} {topic}", time.monotonic()):
                text = f"more than {self._per_second} events a second for {topic} ([limits] scaling_events)"
                raise RpcError("overloaded", f"{text}; publish the newest value less often")
            _check_data(topic, data, names)
        except RpcError as error:
            self.results[error.code] += 1
            raise
        self.results["accepted"] += 1

    def metrics(self, publisher: Subject, topic: str) -> frozenset[str]:
        """The names of which the topic's network takes values. Raises RpcError `forbidden` or `invalid`."""
        if topic.count(".") != 2:
            raise _invalid(fault("$.topic", topic, "scaling.PLATFORM.NETWORK"))
        _, platform, network = topic.split(".")
        authorise(publisher, Permission(f"publish:{topic}", platform, network), self._roles)
        declared = self._view.state().network(f"{platform}/{network}")
        if declared is None:
            raise _invalid(fault("$.topic", topic, f"a network that exists; there is no {platform}/{network}"))
        if not declared.thresholds:
            expected = f"a network that scales by itself; give {platform}/{network} `thresholds` in its document"
            raise _invalid(fault("$.topic", topic, expected))
        return frozenset(one.metric.removeprefix(EVENT) for one in declared.thresholds if one.published)


def check_topic(topic: str) -> None:
    """Raise RpcError `invalid` unless this is well formed as the topic of any event."""
    if faults := schemas.validate("event#/properties/topic", topic):
        raise _invalid(fault("$.topic", topic, faults[0].expected))


def _check_data(topic: str, data: Mapping[str, Any], names: frozenset[str]) -> None:
    if (size := len(str(data))) > MAX_CHARACTERS:
        raise _invalid(fault("$.data", f"{size} characters", f"at most {MAX_CHARACTERS}"))
    if faults := schemas.validate("event", {"topic": topic, "data": data}):
        raise _invalid(*faults)
    if unknown := sorted(set(data.get("metrics", ())) - names):
        expected = f"a NAME that a threshold has as event.NAME: {', '.join(sorted(names)) or 'there is none'}"
        raise _invalid(*(fault(f"$.data.metrics.{name}", name, expected) for name in unknown))


def _invalid(*faults: Fault) -> RpcError:
    return RpcError("invalid", "the event is not valid and was not stored", faults)

# SPDX-License-Identifier: AGPL-3.0-or-later
"""Health checks of Compose, with the defaults of Docker where a file leaves out a number."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any

from odyssey.compose import shapes
from odyssey.compose.draft import Draft, Json

PATIENCE = 300
"""Seconds within which a new node has to be healthy: Compose waits for ever, and first starts fill databases."""
_INTERVAL, _TIMEOUT, _RETRIES = "30s", "30s", 3
_SHORTEST, _LONGEST = 0.05, 3600.0


def health(draft: Draft, value: Json) -> None:
    """`healthcheck`: the same command; `start_period` is part of `deadline`, and `retries` are `failures`."""
    test = value.get("test")
    if shapes.flag(value.get("disable", False)) or (test and test[0] == "NONE"):
        draft.document["health"] = {"type": "process"}
        draft.changed("healthcheck", "none: a node is healthy while its process runs")
        return
    if not test:
        draft.document["health"] = {"type": "image", **_times(value)}
        draft.changed("healthcheck", "the command of the image's HEALTHCHECK, without its times")
        return
    words = [shapes.text(word) for word in test[1:]]
    if not words:
        draft.impossible("healthcheck", f"the test {test[0]} has no command")
        return
    command = ["/bin/sh", "-c", words[0]] if test[0] == "CMD-SHELL" else words
    draft.document["health"] = {"type": "command", "command": command, **_times(value)}
    draft.taken("healthcheck")


def awaited(drafts: Mapping[str, Draft]) -> None:
    """A service for whose health another one waits, and that says no check, has one in its image: Compose needs it."""
    for user in drafts.values():
        for name, how in user.service.get("depends_on", {}).items():
            if how["condition"] == "service_healthy" and name in drafts and "health" not in drafts[name].document:
                health(drafts[name], {})


def _times(value: Json) -> Json:
    value = shapes.stated(value)
    interval, failures = shapes.seconds(value.get("interval", _INTERVAL)), shapes.number(value.get("retries", _RETRIES))
    begin = shapes.seconds(value.get("start_period", "0s"))
    return {
        "interval": _bounded(interval),
        "timeout": _bounded(shapes.seconds(value.get("timeout", _TIMEOUT))),
        "deadline": _bounded(max(PATIENCE, begin + interval * failures)),
        "failures": min(100, max(1, failures)),
    }


def usual(port: int) -> Json:
    """The check of a service that says none, and serves on a TCP port."""
    return {"type": "tcp", "port": port, "deadline": PATIENCE}


def _bounded(value: float) -> Any:
    found = min(_LONGEST, max(_SHORTEST, float(value)))
    return int(found) if found.is_integer() else found

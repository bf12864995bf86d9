# SPDX-License-Identifier: AGPL-3.0-or-later
"""Of what a participant may tell: itself, and what is its own. Values in, a verdict out."""

from __future__ import annotations

from collections.abc import Callable, Mapping
from typing import Any

from odyssey.api.roles import Subject

DECIDED = frozenset({
    "node.admitted", "node.standby", "node.withdrawn", "node.retired", "node.weighed", "node.fenced", "node.released",
    "rollout.changed", "host.use", "host.lost", "place.use", "switch.maintenance",
})  # fmt: skip
"""Topics of decisions among those that participants may publish: only the orchestrator tells of these."""
_SELF = {"agent": "host", "controller": "controller"}
"""Where the data of a participant's event name the participant."""


def misuse(
    publisher: Subject, topic: str, data: Mapping[str, Any], host_of: Callable[[str], str | None]
) -> str | None:
    """Why a participant may not tell this, None if it may; `host_of` gives the host of a node that there is.

    A node that there is no more is nobody's: what its host told of its end may come late.
    """
    key = _SELF.get(publisher.role)
    if key is None:
        return None
    who = f"{publisher.role}/{publisher.name}"
    if topic in DECIDED:
        return f"{topic} tells of a decision, and {who} decides nothing"
    if (named := data.get(key, publisher.name)) != publisher.name:
        return f"{who} speaks for itself only, not for {key} {named}"
    node = data.get("node", "")
    if not isinstance(node, str):
        return f"{who} names no node: {node!r}"
    host = host_of(node) if publisher.role == "agent" else None
    if host not in (None, publisher.name):
        return f"{who} speaks of its own nodes only; node {node} is on host {host}"
    return None

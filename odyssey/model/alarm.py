# SPDX-License-Identifier: AGPL-3.0-or-later
"""One thing that is wrong, as a value."""

from __future__ import annotations

from collections.abc import Iterable
from dataclasses import asdict, dataclass
from enum import StrEnum
from typing import Any


class Severity(StrEnum):
    """How bad it is, in words of ITU-T X.733 (8.1.2.3)."""

    CRITICAL = "critical"
    """A service is lost, or nothing can be changed any more."""
    MAJOR = "major"
    """Something is lost that another one stands in for; the next fault is felt."""
    MINOR = "minor"
    """Nothing is lost yet."""


URGENCY = {30: Severity.MINOR, 14: Severity.MAJOR, 3: Severity.CRITICAL, 0: Severity.CRITICAL}
"""Of a certificate's end, by `rdmp.tls.days_left`."""
_ORDER = {severity: place for place, severity in enumerate(Severity)}


@dataclass(frozen=True, slots=True)
class Alarm:
    """One thing that is wrong.

    `subject` is `KIND/NAME`: host, node, network, platform, switch, port, nic, border, site, rack, tx, controller,
    netconf, names, view, certificate, twin, renewal, disk, clock, image, store or orchestrator. `remedy` is what to
    do, `since` in seconds since 1970 (None: not known), `affects` the subjects that are wrong only because of it.
    """

    severity: Severity
    subject: str
    text: str
    remedy: str
    since: float | None = None
    affects: tuple[str, ...] = ()

    def to_json(self) -> dict[str, Any]:
        """The alarm as answers have it."""
        return {**asdict(self), "affects": list(self.affects)}


def worst_first(alarms: Iterable[Alarm]) -> tuple[Alarm, ...]:
    """Ordered by severity; within one, causes before the rest, as they came."""
    return tuple(sorted(alarms, key=lambda alarm: _ORDER[alarm.severity]))

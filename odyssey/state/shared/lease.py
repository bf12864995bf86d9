# SPDX-License-Identifier: AGPL-3.0-or-later
"""When a standby may take over. Pure; times are seconds of its own monotonic clock, so no two clocks are compared.

The fence does not depend on any of this. It only keeps a standby from deposing a leader for the database's faults.
"""

from __future__ import annotations

from dataclasses import dataclass, replace


@dataclass(frozen=True, slots=True)
class Silence:
    """No entry has come `since`. A database may answer reads and take no write: so a probe must pass first."""

    lease: float
    since: float
    probed: bool = False

    def after_entry(self, now: float) -> Silence:
        """Time that was granted for a fault of the database stays: the entry may be from before that fault."""
        return Silence(self.lease, max(self.since, now))

    def wants_probe(self, now: float) -> bool:
        """Whether two signs of life are missing, and it is not known yet whose fault that is."""
        return not self.probed and now >= self.since + 0.4 * self.lease

    def after_probe(self, began: float, ended: float) -> Silence:
        """The leader has time for two more signs of life, each as slow as the probe was."""
        return replace(self, since=max(self.since, ended + 2 * (ended - began) - 0.6 * self.lease), probed=True)

    def left(self, now: float) -> float:
        """Seconds until the takeover."""
        return self.since + self.lease - now if self.probed else self.lease

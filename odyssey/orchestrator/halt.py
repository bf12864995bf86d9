# SPDX-License-Identifier: AGPL-3.0-or-later
"""The one place that says: nothing may be changed now, and why."""

from __future__ import annotations

from collections.abc import Callable

from odyssey.state.store import Store
from rdmp.moment import rfc3339
from rdmp.rpc import RpcError

STORE_AWAY = "store_away"
RESTORED = "restored"
_NOTHING = "nothing was done"
Reason = Callable[[], str | None]
"""Tells from memory why nothing may be changed now, and what to do about it; None if it has no objection."""


class Halt:
    """While any reason holds, new changes are refused and odysseyd begins nothing of its own accord."""

    def __init__(self, store: Store) -> None:
        self._store = store
        self._reasons: dict[str, Reason] = {STORE_AWAY: self._away}

    def add(self, code: str, reason: Reason) -> None:
        """Halt also for `reason`; `code` is that of its refusals."""
        self._reasons[code] = reason

    def why(self) -> str | None:
        """The first reason that holds, for people; None if changes may be made."""
        return next(filter(None, (reason() for reason in self._reasons.values())), None)

    def check(self, outcome: str = _NOTHING) -> None:
        """Raise RpcError unless the cluster may be changed; its text begins with `outcome`."""
        for code, reason in self._reasons.items():
            _refuse(code, reason(), outcome)

    def check_store(self) -> None:
        """Raise RpcError unless the store takes writes."""
        _refuse(STORE_AWAY, self._away(), _NOTHING)

    def check_settled(self) -> None:
        """Raise RpcError while the state may be older than the cluster."""
        _refuse(RESTORED, self._reasons[RESTORED](), _NOTHING)

    def _away(self) -> str | None:
        if (outage := self._store.standing.outage) is None:
            return None
        return f"the store is away since {rfc3339(outage.since, 3)}: {outage.reason}"


def _refuse(code: str, why: str | None, outcome: str) -> None:
    if why is not None:
        raise RpcError(code, f"{outcome}: {why}")

# SPDX-License-Identifier: AGPL-3.0-or-later
"""What a hub does with participants that know more than its decision log."""

from __future__ import annotations

from collections.abc import Callable, Mapping

from rdmp.gate import SHUT_OUT_SECONDS
from rdmp.messages import Hello
from rdmp.roles import ROLES
from rdmp.transactions import Announce


class Fence:
    """They are refused; but while the hub is ``suspended`` all may connect, so that they can be asked."""

    def __init__(self, announce: Announce, clock: Callable[[], float]) -> None:
        self.suspended = False
        self.is_ahead: Callable[[Hello], bool] = lambda _: False
        """Sees the hello of each participant; only whoever keeps the log can judge more than the epoch."""
        self.unanswered: set[str] = set()
        """Participants whose inquiries have to wait."""
        self.risen: dict[str, int] = {}
        """Participants that have come with an epoch which only a successor of ours can have given them."""
        self._first: dict[str, int] = {}  # while suspended it is no news that they are ahead, only that they rise
        self._announce = announce
        self._clock = clock
        self._refused: dict[str, tuple[float, int]] = {}  # when each came last, and the epoch it has seen

    def refusal(self, hello: Hello, epoch: int) -> tuple[str, str] | None:
        """Return code and reason if a hub of ``epoch`` may not welcome this peer, whose name and role are proven."""
        stale = "stale_epoch", f"epoch {hello.epoch} was seen; this orchestrator has {epoch} and leads no more"
        if not ROLES[hello.role].participates:  # what a caller says of epochs proves nothing
            return stale if hello.epoch > epoch else None
        first = self._first.setdefault(hello.name, hello.epoch)
        if hello.epoch > max(epoch, first if self.suspended else 0):
            self.risen[hello.name] = hello.epoch
        else:
            self.risen.pop(hello.name, None)
        if self.suspended or not (self.is_ahead(hello) or hello.epoch > epoch):
            self._refused.pop(hello.name, None)
            return None
        if hello.epoch > max((seen for _, seen in self._refused.values()), default=epoch):
            self._announce("hub.fenced", {"peer": hello.name, "epoch": hello.epoch, "own": epoch})
        self._refused[hello.name] = self._clock(), hello.epoch
        if hello.epoch > epoch:
            return stale
        return "stale_log", "this orchestrator lacks transactions that were seen; see odysseyctl status"

    def refused(self) -> Mapping[str, int]:
        """Return those that still try to connect, each with the epoch it has seen."""
        since = self._clock() - SHUT_OUT_SECONDS
        return {name: epoch for name, (when, epoch) in self._refused.items() if when >= since and not self.suspended}

# SPDX-License-Identifier: AGPL-3.0-or-later
"""What the stores have told their callers, and whether it is true."""

from __future__ import annotations

import json
from collections import Counter
from collections.abc import Sequence

from odyssey.state.chain import AuditHead, AuditRow
from odyssey.state.store import RESTORED, Contents, Document
from tests.simulation.kernel import Kernel, require
from tests.simulation.log.database import Tables

COUNTER, DONE = "counter", "done/"
MARK = "the mark"
"""Remembers a loss in place of the leader who wrote it, until a failover may take it too."""


def _has(tables: Tables, call: str) -> bool:
    return any(f'"call":"{call}"' in record for record in reversed([*tables.audit.values()]))


class History:
    """Without a `synchronous` replica a commit may be lost, but not unnoticed by the leader that acknowledged it."""

    def __init__(self, kernel: Kernel, counts: Counter[str], *, synchronous: bool) -> None:
        self._kernel, self._counts, self._synchronous = kernel, counts, synchronous
        self.epochs: list[int] = []
        self.refused: set[str] = set()
        self._calls: dict[str, tuple[str, bool]] = {}  # who made it, and whether he had a successor by then
        self._written: list[str] = []
        self._remembered: dict[str, str] = {}  # by call, who would notice its loss

    def leads(self, name: str, epoch: int) -> None:
        """Somebody has taken over."""
        self._kernel.note(f"{name} leads under epoch {epoch}")
        require(epoch not in self.epochs or not self._synchronous, f"epoch {epoch} was given twice")
        self._counts["takeovers"] += bool(self.epochs)
        self.epochs.append(epoch)

    def begin(self, name: str, epoch: int) -> str:
        """The name of a new commit."""
        call = f"c{len(self._calls)}"
        self._calls[call] = name, epoch < max(self.epochs)
        return call

    def written(self, call: str, replica: Tables) -> None:
        """A commit was acknowledged."""
        name, deposed = self._calls[call]
        self._kernel.note(f"{name}: {call} is written")
        if self._synchronous:
            require(not deposed, f"{name} got {call} past the fence")
            require(_has(replica, call), f"{call} was acknowledged before the replica had it")
        self._counts["commits"] += 1
        self._written.append(call)
        self._remembered[call] = name

    def seen(self, counter: Document | None, replica: Tables) -> None:
        """A leader has shown the counter, when asked or as the winner of a compare-and-set."""
        if counter is not None and self._synchronous:
            require(_has(replica, counter.value["call"]), f"{counter.value['call']} was shown before it was durable")

    def fenced(self, name: str, primary: Tables, *, lost: bool) -> None:
        """A leader ends. What is gone by now he answers for beyond his end."""
        require(not (lost and self._synchronous), f"{name} says that a synchronous database has lost commits")
        self._counts["fenced"] += 1
        for call, who in self._remembered.items():
            if who == name and not _has(primary, call):
                self._remembered[call] = MARK if lost else "nobody"

    def ended(self, name: str) -> None:
        """A process is gone, and its memory with it."""
        self._remembered = {call: who for call, who in self._remembered.items() if who != name}

    def compare(self, contents: Contents, audit: Sequence[AuditRow]) -> None:
        """With what a new reader finds at the end."""
        documents = {one.key: one for one in contents.documents}
        done = {key.removeprefix(DONE) for key in documents if key.startswith(DONE)}
        self._counts["restored"] += RESTORED in documents
        owed = self._written if self._synchronous else () if RESTORED in documents else self._remembered
        require(done.issuperset(owed), f"acknowledged and lost without a word: {sorted({*owed} - done)}")
        require(not done & self.refused, f"refused and written: {sorted(done & self.refused)}")
        head, calls = AuditHead(), []
        for row in audit:
            fields = {key: value for key, value in json.loads(row.text).items() if key not in ("n", "hash")}
            head, expected = head.link(fields)
            require(row == expected, f"the audit chain breaks at record {row.n}")
            calls += [fields["call"]] if "call" in fields else []
        require(head == contents.audit_head, f"the audit log ends at {head.n}, its head is {contents.audit_head.n}")
        counted = documents[COUNTER].revision, contents.last_event, len(calls)
        require({*calls} == done and {*counted} == {len(done)}, f"{len(done)} commits have left {counted}")
        for event in contents.events:
            require(event.data["call"] == calls[event.index - 1], f"event {event.index} is out of order")

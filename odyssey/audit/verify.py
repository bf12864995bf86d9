# SPDX-License-Identifier: AGPL-3.0-or-later
"""Whether rows are the audit log as it was written. No I/O: odysseyd and odysseyctl feed it alike.

A hash stands for all before it, and nobody signs without having checked the way from the head that was signed last.
So only the newest signature has to be of a CA that is trusted today; those of former CAs count through it.
"""

from __future__ import annotations

import json
from collections import deque
from collections.abc import Iterable, Mapping
from typing import Any

import schemas
from odyssey.audit.signature import Authorities, Statement, is_trusted
from odyssey.state.chain import AuditHead, AuditRow

SIGN_RECORDS = 1000
MOST_UNSIGNED = 2 * SIGN_RECORDS
"""Records go on being written while a head is signed; more than these mean that signatures were taken out."""
MOST_FAULTS = 10
_RECENT = 10 * SIGN_RECORDS
"""How far a signed head may lie before its record."""


def parse(text: str) -> dict[str, Any] | None:
    """The record in a text that anybody may have written; None if it is none."""
    try:
        record = json.loads(text)
        return record if schemas.valid("audit-record", record) else None
    except (ValueError, RecursionError):
        return None


class Walk:
    """Follows rows in the order of their numbers."""

    def __init__(
        self, trusted: Authorities, start: AuditHead, marks: Mapping[AuditHead, str], *, copy: bool = False
    ) -> None:
        """The rows follow `start`. `marks` are heads that have to be among them, each with how it is known.

        A `copy` may not lack what was archived.
        """
        self._copy = copy
        self._trusted = trusted
        self._start = start
        self._marks = {head: known for head, known in marks.items() if head.n > start.n}
        self._recent = deque([start], _RECENT)
        self._faults: list[str] = []
        self._foreign: deque[int] = deque(maxlen=_RECENT)
        self._previous: AuditRow | None = None
        self.first: AuditRow | None = None
        self.head = start
        self.signed: AuditRow | None = None
        """The newest record with a signature that is trusted."""
        self.statement = Statement()

    def take(self, rows: Iterable[AuditRow]) -> None:
        """Go on by these rows; one may come several times."""
        for row in rows:
            if row.n > self.head.n:
                self._next(row)
            elif row != self._previous:
                self._fault(f"there are different records with the number {row.n}")

    def _next(self, row: AuditRow) -> None:
        record, follows = parse(row.text), row.n == self.head.n + 1
        if not follows and (self._copy or self.first is not None):
            self._fault(_missing(self.head.n + 1, row.n - 1))
        unreadable_before = self.first is not None and not self.head.hash
        if record is None or (follows and not unreadable_before and not _links(self.head, row, record)):
            self._fault(_changed(row.n))
        self.first, self._previous = self.first or row, row
        self.head = AuditHead(row.n, record["hash"] if record else "")
        self._recent.append(self.head)
        self._marks.pop(self.head, None)
        if record is not None and "signed" in record:
            self._signature(row, record)

    def _signature(self, row: AuditRow, record: Mapping[str, Any]) -> None:
        if not is_trusted(record, self._trusted):
            self._foreign.append(row.n)
            return
        statement = Statement.parse(record["signed"])
        assert self.first is not None
        if self.signed is not None and statement.head.n < self.signed.n:
            self._fault(f"record {row.n} repeats an older signature")
        elif statement.head.n >= self.first.n and statement.head not in reversed(self._recent):
            self._fault(f"record {row.n} signs another head {statement.head.n}: what is before it was rewritten")
        else:
            self.signed, self.statement = row, statement
            while self._foreign and self._foreign[0] <= statement.head.n:
                self._foreign.popleft()

    def _fault(self, text: str) -> None:
        if len(self._faults) < MOST_FAULTS:
            self._faults.append(text)

    def faults(self, *, vouched: bool = False) -> tuple[str, ...]:
        """What is wrong, after the last row. With `vouched` the start is known to be right, so nothing need be signed.

        What signers found earlier is not among it: that is in `statement`.
        """
        found, archived = [*self._beginning(), *self._faults], self.statement.archived
        for mark, known in self._marks.items():
            if mark.n > self.head.n:
                found.append(f"head {mark.n} ({mark.hash[:12]}, {known}) is missing: the log ends at {self.head.n}")
            elif mark.n > archived.n or (self.first is not None and mark.n >= self.first.n):
                found.append(f"head {mark.n} ({mark.hash[:12]}, {known}) is missing: the log was rewritten")
        if self._foreign:
            found.append(f"record {self._foreign[0]} is not signed by an orchestrator of a trusted CA")
        covered = max(self.statement.head.n, self._start.n)
        if not vouched and self.head.n - covered > MOST_UNSIGNED:
            found.append(f"records {covered + 1} to {self.head.n} are not signed: signatures are missing")
        return tuple(found)

    def _beginning(self) -> list[str]:
        """Only a signed statement excuses records that are missing at the beginning."""
        first, archived = self.first, self.statement.archived
        if self._copy or first is None or first.n == self._start.n + 1 or first.n <= archived.n:
            return []
        if first.n > archived.n + 1:
            return [f"{_missing(max(archived.n, self._start.n) + 1, first.n - 1)}, and not archived"]
        record = parse(first.text)
        return [] if record is None or _links(archived, first, record) else [_changed(first.n)]


def _links(before: AuditHead, row: AuditRow, record: Mapping[str, Any]) -> bool:
    try:
        return before.link({key: value for key, value in record.items() if key != "hash"})[1] == row
    except (ValueError, RecursionError):  # Python reads more than JSON has, such as NaN
        return False


def _changed(n: int) -> str:
    return f"record {n} is not what was written"


def _missing(first: int, last: int) -> str:
    return f"record {first} is missing" if first == last else f"records {first} to {last} are missing"

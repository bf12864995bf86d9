# SPDX-License-Identifier: AGPL-3.0-or-later
"""The hash chain of the audit log (Haber and Stornetta, "How to Time-Stamp a Digital Document", 1991)."""

from __future__ import annotations

import hashlib
import json
from collections.abc import Mapping
from dataclasses import dataclass
from typing import Any, NamedTuple

_canonical = json.JSONEncoder(sort_keys=True, separators=(",", ":"), allow_nan=False).encode


@dataclass(frozen=True, slots=True)
class Account:
    """The step of a commit that appends an audit record; the store adds `n` and `hash` to its `fields`."""

    fields: Mapping[str, Any]


class AuditRow(NamedTuple):
    """A record as it is stored: its number, and JSON that somebody may have tampered with."""

    n: int
    text: str


class AuditHead(NamedTuple):
    """Number and hash of the newest record."""

    n: int = 0
    hash: str = ""

    def link(self, fields: Mapping[str, Any]) -> tuple[AuditHead, AuditRow]:
        """The next record, whose hash is the SHA-256 of this hash and of its JSON with sorted keys."""
        record = {**fields, "n": self.n + 1}
        head = AuditHead(self.n + 1, hashlib.sha256((self.hash + _canonical(record)).encode()).hexdigest())
        return head, AuditRow(head.n, _canonical({**record, "hash": head.hash}))

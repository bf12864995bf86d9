# SPDX-License-Identifier: AGPL-3.0-or-later
"""Audit records (schema `audit-record`): who did what, as a step of the commit that does it."""

from __future__ import annotations

import contextlib
import json
import time
from collections.abc import Iterator, Mapping, Sequence
from contextvars import ContextVar
from typing import Any, Literal

from odyssey.state.chain import Account
from rdmp.moment import rfc3339

Result = Literal["begun", "done", "pending", "failed", "refused", "interrupted"]
TEXT_BYTES = 2000
NAME_BYTES = 256
GROUPS = 32
GROUP_BYTES = 64
"""With these bounds a record stays below the 8 kB that log servers take (RFC 5425, 4.3.1)."""

_RECORDED = "it is in the audit log"
_caller: ContextVar[Mapping[str, Any]] = ContextVar("caller")


@contextlib.contextmanager
def calling(subject: str, address: str, groups: Sequence[str]) -> Iterator[None]:
    """Give address and groups to the records of `subject` that are made in this block, or in tasks that it starts."""
    before = _caller.set({"subject": subject, "address": address, "groups": groups})
    try:
        yield
    finally:
        _caller.reset(before)


def caller() -> str:
    """The subject in whose `calling` this runs; empty for what odysseyd does of its own accord."""
    return str(_caller.get({}).get("subject", ""))


def account(
    subject: str, service: str, *, result: Result = "done", on: str = "", text: str = "", call: str = "", tx: str = "",
    address: str = "", groups: Sequence[str] = (),
) -> Account:  # fmt: skip
    """The step that records a deed. What is empty is left out, what is too long is cut; `text` holds no secret.

    `subject` is `<role>/<name>`, `service` the method or the deed (`ca.revoke`), `on` what it is done to.
    """
    if (known := _caller.get({})).get("subject") == subject:
        address, groups = address or known["address"], groups or known["groups"]
    names = {"subject": subject, "service": service, "on": on, "call": call, "tx": tx, "address": address}
    fields = {
        **{key: _cut(value, NAME_BYTES) for key, value in names.items()},
        "time": rfc3339(time.time()), "result": result, "text": _cut(text, TEXT_BYTES),
        "groups": [_cut(group, GROUP_BYTES) for group in sorted(groups)[:GROUPS]],
    }  # fmt: skip
    return Account({key: value for key, value in fields.items() if value or key in ("subject", "service")})


def recorded(error: Exception) -> None:
    """Mark an error that has its record, so that the dispatcher adds none which calls it a refusal."""
    error.add_note(_RECORDED)


def was_recorded(error: Exception) -> bool:
    """Whether an error is so marked."""
    return _RECORDED in getattr(error, "__notes__", ())


def _cut(text: str, most: int) -> str:
    """As much of a text as takes `most` bytes in a record, where all but ASCII is escaped."""
    kept = text[:most].encode(errors="replace").decode()  # no database takes half a surrogate pair
    while (size := len(json.dumps(kept)) - 2) > most:
        kept = kept[: len(kept) * most // size]
    return kept if len(kept) == len(text) else kept[:-3] + "..."

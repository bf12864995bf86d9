# SPDX-License-Identifier: AGPL-3.0-or-later
"""Join tokens in the store: one document for each, used up by compare-and-set."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import asdict, dataclass, field
from typing import Any

from odyssey.state.audit import account
from odyssey.state.store import Conflict, Set, Store

PREFIX = "token/"
_NAMED = 8
"""Digits of its id by which audit records name a token."""


@dataclass(frozen=True, slots=True)
class TokenRecord:
    """What is stored of a token. Times are seconds since the epoch (UTC)."""

    id: str
    digest: str
    role: str
    name: str
    created: float
    expires: float
    used: float | None = None
    used_by: str | None = None
    series: Mapping[str, str] = field(default_factory=dict)
    """That of its subject and that of its maker when it was made (`rdmp.revocation`)."""

    def to_json(self) -> dict[str, Any]:
        """The document of key `token/<id>`."""
        document = asdict(self)
        document["usedBy"] = document.pop("used_by")
        return document

    @classmethod
    def from_json(cls, document: Mapping[str, Any]) -> TokenRecord:
        """The inverse of `to_json`."""
        rest = dict(document)
        return cls(used_by=rest.pop("usedBy"), **rest)


class TokenStore:
    """Where token records live."""

    def __init__(self, store: Store) -> None:
        self._store = store

    async def add(self, record: TokenRecord, by: str) -> None:
        """Store a new record durably; `by` has asked for it."""
        text = f"token {record.id[:_NAMED]}, good for {record.expires - record.created:g} s"
        deed = account(by, "token.create", on=f"{record.role}/{record.name}", text=text)
        await self._store.commit(Set(PREFIX + record.id, record.to_json(), expect=0), [deed])

    async def find(self, token_id: str) -> TokenRecord | None:
        """The record, or None."""
        found = await self._store.get(PREFIX + token_id)
        return TokenRecord.from_json(found.value) if found else None

    async def subjects(self) -> set[str]:
        """Those for whom there is a record, as `<role>/<name>`."""
        return {f"{one.value['role']}/{one.value['name']}" for one in await self._store.list(PREFIX)}

    async def mark_used(self, token_id: str, used: float, used_by: str) -> bool:
        """Set `used` durably if it is not set yet; False if somebody else came first or the record is gone."""
        found = await self._store.get(PREFIX + token_id)
        if found is None or found.value["used"] is not None:
            return False
        value = {**found.value, "used": used, "usedBy": used_by}
        deed = account(f"{value['role']}/{value['name']}", "join", address=used_by, text=f"token {token_id[:_NAMED]}")
        try:
            await self._store.commit(Set(found.key, value, expect=found.revision), [deed])
        except Conflict:
            return False
        return True

    async def purge(self, expired_before: float) -> None:
        """Remove the records that expired before that time."""
        old = [item for item in await self._store.list(PREFIX) if item.value["expires"] < expired_before]
        for item in old:
            await self._store.commit(Set(item.key, None))

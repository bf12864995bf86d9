# SPDX-License-Identifier: AGPL-3.0-or-later
"""Join tokens without a disk."""

from __future__ import annotations

from dataclasses import replace

from odyssey.state.tokens import TokenRecord, TokenStore


class MemoryTokenStore(TokenStore):
    """Records in this process only."""

    def __init__(self) -> None:
        self._records: dict[str, TokenRecord] = {}

    async def add(self, record: TokenRecord, by: str) -> None:
        self._records[record.id] = record

    async def find(self, token_id: str) -> TokenRecord | None:
        return self._records.get(token_id)

    async def mark_used(self, token_id: str, used: float, used_by: str) -> bool:
        record = self._records.get(token_id)
        if record is None or record.used is not None:
            return False
        self._records[token_id] = replace(record, used=used, used_by=used_by)
        return True

    async def purge(self, expired_before: float) -> None:
        old = [record.id for record in self._records.values() if record.expires < expired_before]
        for token_id in old:
            del self._records[token_id]

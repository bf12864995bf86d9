# SPDX-License-Identifier: AGPL-3.0-or-later
"""The participant ``census``: the row of its role, its value, and the class that its daemon would run."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from typing import Any

from odyssey.model.snapshot import Snapshot
from odyssey.planning.participants import ParticipantKind
from rdmp.participant import Effect, Participant, Transaction, fold
from rdmp.roles import Role
from rdmp.rpc import RpcError


def census(snapshot: Snapshot) -> dict[str, dict[str, Any]]:
    """How many nodes each network has."""
    return {f"census/{key}": {"nodes": len(snapshot.admitted(key))} for key in snapshot.networks}


ROLE = Role(participates=True, named="one", renews="itself")
KIND = ParticipantKind("census", "the census", "$", census, ("admit", "retire"), ("network/", "node/"), required=False)


class Census(Participant):
    """Keeps what it is given."""

    def __init__(self) -> None:
        self.documents: dict[str, Any] = {}

    async def prepare(self, tx: Transaction) -> Effect:
        return Effect()

    async def commit(self, tx: Transaction, stage: str) -> Effect:
        changes = tx.operation["stages"][stage]["changes"]
        fold(self.documents, changes)
        return Effect(state=changes)

    async def abort(self, tx: Transaction) -> Effect:
        return Effect()

    async def restore(self, state: Mapping[str, Any], in_doubt: Sequence[Transaction]) -> None:
        self.documents = dict(state)

    async def status(self, tx_id: str) -> Mapping[str, Any]:
        return {}

    async def observe(self) -> Mapping[str, Any]:
        return self.documents

    async def call(self, method: str, params: Mapping[str, Any], progress: Any) -> Mapping[str, Any]:
        raise RpcError("unknown_method", method)

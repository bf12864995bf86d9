# SPDX-License-Identifier: AGPL-3.0-or-later
"""A store with its orchestrators' witnesses, and somebody who writes to its database."""

from __future__ import annotations

import contextlib
import json
import sqlite3
from collections.abc import Callable
from pathlib import Path
from typing import Any

from odyssey.audit.signature import authorities
from odyssey.audit.verify import Walk
from odyssey.audit.witness import Witness
from odyssey.config import Config
from odyssey.security.ca import CertificateAuthority
from odyssey.state.audit import account
from odyssey.state.chain import AuditHead
from odyssey.state.sqlite import SqliteStore

Records = list[dict[str, Any]]


def sql(folder: Path, query: str, *values: object) -> list[Any]:
    with contextlib.closing(sqlite3.connect(folder / "odyssey.db")) as database, database:
        database.execute("PRAGMA synchronous=OFF")
        return database.execute(query, values).fetchall()


def records(folder: Path) -> Records:
    return [json.loads(text) for (text,) in sql(folder, "SELECT record FROM audit ORDER BY n")]


def rewrite(folder: Path, change: Callable[[Records], Records]) -> None:
    """Put other records there, with a chain and a head that fit them."""
    head, forged = AuditHead(), change(records(folder))
    sql(folder, "DELETE FROM audit")
    for record in forged:
        head, row = head.link({key: value for key, value in record.items() if key != "hash"})
        sql(folder, "INSERT INTO audit VALUES (?, ?)", *row)
    sql(folder, "UPDATE meta SET value = ? WHERE name = 'audit'", json.dumps(head))


class Site:
    def __init__(self, folder: Path) -> None:
        self.folder = folder
        self.store = SqliteStore(folder)
        self.authority = CertificateAuthority.create(folder / "ca", "lab")

    def witness(self, name: str = "o1") -> Witness:
        """That of an orchestrator which has just started, with a new key."""
        own = self.folder / name
        self.authority.issue("orchestrator", name, own)
        return Witness(Config(cluster="lab", name=name, state_dir=own, pki_dir=own), self.store)

    async def write(self, count: int) -> None:
        await self.store.commit(None, [account("user/alice", "addNode") for _ in range(count)], durable=False)

    async def faults(self) -> str:
        """What somebody finds who has nothing but the database and the CA."""
        walk = Walk(authorities(self.authority.pem), AuditHead(), {await self.store.audit_head(): "stored"})
        walk.take(await self.store.audit(0, 100_000))
        return "; ".join((*walk.faults(), *walk.statement.faults))

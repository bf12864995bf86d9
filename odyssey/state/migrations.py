# SPDX-License-Identifier: AGPL-3.0-or-later
"""From one version of the store's documents to the next."""

from __future__ import annotations

import logging
from collections.abc import Callable, Mapping
from dataclasses import replace
from typing import Any

from odyssey.state.audit import account
from odyssey.state.backups import Backups
from odyssey.state.store import SCHEMA_VERSION, Set, Store, StoreError

_log = logging.getLogger(__name__)
Documents = Mapping[str, Mapping[str, Any]]


def _to_2(documents: Documents) -> Documents:
    """The appointment of a controller no longer notes the incarnation: `restored` has taken over its task.

    Above all, the number shuts out releases that would ignore revocations, the audit log and `restored`.
    """
    if (leader := documents.get("controller/leader")) is None:
        return documents
    return {**documents, "controller/leader": {"name": leader["name"], "generation": leader["generation"]}}


STEPS: dict[int, Callable[[Documents], Documents]] = {2: _to_2}
"""By the version that it leads to, a pure function from all documents to all documents."""


async def migrate(store: Store, backups: Backups, name: str) -> None:
    """Bring the store to this release's version by one commit, as its new leader `name`. Raises StoreError."""
    found = store.meta.schema
    if found >= SCHEMA_VERSION:
        return
    try:
        path = await backups.write(f"schema-{found}")
    except OSError as error:
        text = f"the store stays at schema version {found}, for no backup can be written to {backups.folder}: {error}"
        raise StoreError(text) from error
    before: Documents = {one.key: one.value for one in await store.list("")}
    after = before
    for version in sorted(one for one in STEPS if one > found):
        after = STEPS[version](after)
    changes = [Set(key, after.get(key)) for key in sorted({*before, *after}) if before.get(key) != after.get(key)]
    text = f"from schema version {found} to {SCHEMA_VERSION}; {path} is the store as it was"
    deed = account(f"orchestrator/{name}", "store.migrate", text=text)
    await store.commit(None, [*changes, replace(store.meta, schema=SCHEMA_VERSION), deed])
    _log.info("migrated %s", text)

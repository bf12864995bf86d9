# SPDX-License-Identifier: AGPL-3.0-or-later
"""The starts that were aborted. They are kept in the journal: a call that outlives an agent may outlive the next."""

from __future__ import annotations

import logging
from collections.abc import Mapping
from typing import Any

from agents.spec import Operation
from schemas import SchemaError

ABORTED_KEPT = 64  # aborted transactions whose late traces are looked for
_PREFIX = "undone/"  # state documents: the operations of those transactions
_OLD_PREFIX = "aborted/"  # never written: 0.1.1 does not start if one of these has a field that it does not know

Json = Mapping[str, Any]
_log = logging.getLogger(__name__)


class Aborts:
    """Its methods return the changes of the journal's state."""

    def __init__(self, state: Mapping[str, Json]) -> None:
        self.operations: dict[str, Operation | None] = {}
        """By transaction, the oldest first; None for one that cannot be read."""
        for key, document in state.items():
            if key.startswith((_PREFIX, _OLD_PREFIX)):
                tx = key.partition("/")[2]
                try:
                    self.operations[tx] = Operation.parse(document)
                except SchemaError as error:
                    self.operations[tx] = None
                    _log.info("late traces of %s, which another release aborted, are not looked for: %s", tx, error)

    def note(self, tx: str, operation: Operation, document: Json) -> dict[str, Json | None]:
        """Keep an operation that was read from `document`, in place of the oldest."""
        self.operations[tx] = operation
        state: dict[str, Json | None] = {_PREFIX + tx: document}
        for oldest in list(self.operations)[:-ABORTED_KEPT]:
            state |= self.forget(oldest)
        return state

    def forget(self, tx: str) -> dict[str, Json | None]:
        """Look no more for the traces of a transaction."""
        if tx not in self.operations:
            return {}
        del self.operations[tx]
        return {_PREFIX + tx: None, _OLD_PREFIX + tx: None}

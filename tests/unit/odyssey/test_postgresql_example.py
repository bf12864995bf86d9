# SPDX-License-Identifier: AGPL-3.0-or-later
"""With whom a node of the PostgreSQL example joins."""

from __future__ import annotations

import runpy
import sys
from pathlib import Path
from unittest.mock import MagicMock

import pytest

PROGRAM = Path(__file__).parents[3] / "examples/postgresql/images/db/db.py"


def test_a_node_joins_as_long_as_one_peer_answers(monkeypatch: pytest.MonkeyPatch) -> None:
    for name in ("control", "psycopg2", "psycopg2.extensions", "psycopg2.sql"):  # only the image has them
        monkeypatch.setitem(sys.modules, name, MagicMock(Node=object, OperationalError=ConnectionError))
    node = runpy.run_path(str(PROGRAM))["Database"]()
    up, down = MagicMock(), MagicMock(side_effect=ConnectionError("refused"))
    node._reach = node._listen = lambda peer: peer()
    node._prepare, node._merge = MagicMock(), MagicMock()
    node.join([])
    node.join([down, up])
    node._merge.assert_called_once_with(up)
    with pytest.raises(ConnectionError, match="refused"):
        node.join([down])

# SPDX-License-Identifier: AGPL-3.0-or-later
"""With whom a node of the PostgreSQL example joins, and when it takes no writes."""

from __future__ import annotations

import runpy
import sys
from pathlib import Path
from typing import Any
from unittest.mock import MagicMock

import pytest

PROGRAM = Path(__file__).parents[3] / "examples/postgresql/images/db/db.py"


@pytest.fixture
def node(monkeypatch: pytest.MonkeyPatch) -> Any:
    for name in ("control", "psycopg2", "psycopg2.extensions", "psycopg2.sql"):  # only the image has them
        monkeypatch.setitem(sys.modules, name, MagicMock(Node=object, OperationalError=ConnectionError))
    return runpy.run_path(str(PROGRAM))["Database"]()


def test_writes_are_refused_while_the_port_to_its_peers_is_closed(node: Any) -> None:
    execute = sys.modules["psycopg2"].connect().cursor().__enter__().execute

    def told(port: int, *peers: str) -> str:
        node.peers = peers
        node.changed({"peers": {"ports": [{"protocol": "tcp", "port": port}]}})
        return str(execute.call_args.args[0])

    with pytest.raises(RuntimeError, match="add tcp 5432 to `peers`"):
        told(5433, "db-2")
    assert execute.call_args.args[0].startswith("insert into mesh.closed")
    assert told(5432, "db-2") == told(5433) == "delete from mesh.closed"


def test_a_node_joins_as_long_as_one_peer_answers(node: Any) -> None:
    up, down = MagicMock(), MagicMock(side_effect=ConnectionError("refused"))
    node._reach = node._listen = lambda peer: peer()
    node._prepare, node._merge = MagicMock(), MagicMock()
    node.join([])
    node.join([down, up])
    node._merge.assert_called_once_with(up)
    with pytest.raises(ConnectionError, match="refused"):
        node.join([down])

# SPDX-License-Identifier: AGPL-3.0-or-later
"""Which nodes count as ended when their agent has lost its journal."""

from __future__ import annotations

import asyncio
from dataclasses import replace
from typing import Any
from unittest.mock import AsyncMock, Mock

import pytest

from odyssey.model.holdings import Holdings, Volume
from odyssey.orchestrator.unkept import Unkept
from tests.unit.planning.worlds import running

DATA = {"shop-db-1-data": Volume("shop-db-1", "shop/db")}


@pytest.mark.parametrize(("name", "told", "volumes", "ended"), [
    ("shop-app-1", {"nodes": {}}, {}, True),
    ("shop-app-1", None, {}, False),
    ("shop-db-1", {"nodes": {}}, DATA, True),
    ("shop-db-1", {"nodes": {}}, {}, False),
    ("shop-db-1", {"nodes": {"shop-db-1": {"state": "running"}}}, DATA, False),
])  # fmt: skip
async def test_one_without_a_container_has_ended_if_its_data_is_there(
    name: str, told: Any, volumes: dict[str, Volume], ended: bool
) -> None:
    state, questions = running().state, AsyncMock()
    node, unkept = state.nodes[name], Unkept(questions, Mock())
    questions.nodes.return_value = {node.host: told}
    questions.holdings.return_value = {node.host: Holdings(volumes=volumes)}
    assert not unkept.ended(state, [name])
    await asyncio.sleep(0)
    assert bool(unkept.ended(state, [name])) is ended
    assert not unkept.ended(replace(state, nodes={name: replace(node, tx="of its successor")}), [name])

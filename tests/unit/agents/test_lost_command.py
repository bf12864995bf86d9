# SPDX-License-Identifier: AGPL-3.0-or-later
"""A command that the engine no longer knows."""

from __future__ import annotations

from pathlib import Path
from unittest.mock import AsyncMock, Mock

import pytest

from agents.docker import commands
from agents.docker.engine import DockerError
from agents.driver import NodeError


async def test_its_container_has_gone_only_if_that_is_so(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(commands, "exchange", AsyncMock(return_value=Mock()))
    monkeypatch.setattr(commands, "_POLL", 0)
    engine = AsyncMock()
    engine.run.return_value = {"Id": "e"}
    command = await commands.Commands(engine, tmp_path, 1).run("shop-db-1", Mock(command=["sh"]))
    engine.run.side_effect = DockerError("no such exec", 404)
    engine.inspect.return_value = {"State": {"Running": True, "FinishedAt": "0001"}}
    with pytest.raises(NodeError, match="The node runs on"):
        await command.ended()
    engine.inspect.return_value = None
    assert (await command.ended())["why"] == "its container has gone"
    await command.close()

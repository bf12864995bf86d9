# SPDX-License-Identifier: AGPL-3.0-or-later
"""The database servers of tests do not outlive them."""

from __future__ import annotations

import subprocess
from pathlib import Path

import pytest

from lab.databases import MongoDB
from lab.shell import LabError
from tests.databases import undertaker
from tests.waiting import PATIENCE


def test_servers_and_their_folder_go_when_the_process_of_the_tests_is_killed(tmp_path: Path) -> None:
    servers = MongoDB(tmp_path / "servers", (27017,))
    servers.directory.mkdir()
    argv = ["sh", "-c", "echo; read -r _", str(servers.data(0))]
    with subprocess.Popen(argv, stdin=subprocess.PIPE, stdout=subprocess.PIPE) as server:
        assert server.stdout is not None and server.stdout.readline()
        servers.log(0).with_suffix(".pid").write_text(f"{server.pid}\n")
        undertaker(servers).communicate(timeout=PATIENCE)  # closes its input, as the kernel does for the dead
        assert not servers.directory.exists()
        assert server.wait(PATIENCE) == -servers.ABRUPT


def test_a_server_that_others_would_not_find_is_refused(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """Redis changes its title. Who started it knows it all the same, so it would pass every test."""
    monkeypatch.setattr(MongoDB, "_argv", lambda *_: ["sleep", str(PATIENCE)])
    monkeypatch.setattr(MongoDB, "_answers", lambda *_: True)
    servers = MongoDB(tmp_path, (27017,))
    with pytest.raises(LabError, match="changing its title"):
        servers.start(0)
    assert servers.pid(0) is None

# SPDX-License-Identifier: AGPL-3.0-or-later
"""The agent's `state_dir` was moved to another disk while its nodes ran."""

from __future__ import annotations

import os
import shutil
import subprocess
from collections.abc import Iterator
from pathlib import Path
from unittest.mock import AsyncMock, Mock

import pytest

from agents.docker.driver import DockerDriver
from agents.health import Probe
from tests.unit.agents.documents import spec

BOUND = 'mount -t tmpfs none /run && mkdir /run/odyssey && mount --bind "$0" /run/odyssey && echo && exec cat'
NODE = spec()


@pytest.fixture
def driver(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[DockerDriver]:
    """A driver with one node whose program runs, and has its folder bound as a container has it."""
    driver = DockerDriver(Mock(), Mock(), tmp_path / "a disk", Mock(), stop_grace=1)
    driver._files.write(NODE)
    monkeypatch.setattr(driver, "_runs", AsyncMock(return_value=Probe(True, "its process runs")))
    command = ["unshare", "-rm", "sh", "-c", BOUND, str(driver._files.run_folder(NODE.node))]
    with subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE) as process:
        if process.stdout is None or not process.stdout.readline():
            pytest.skip("needs a mount namespace")
        own = Path("/proc/self/cgroup").read_text(encoding="utf-8").splitlines()[0]
        driver._containers.last[NODE.node] = Mock(pid=process.pid, id=own)
        yield driver


async def test_a_node_that_reads_the_old_copy_of_its_neighbours_is_not_healthy(
    driver: DockerDriver, tmp_path: Path
) -> None:
    assert (await driver.probe(NODE)).ok
    (tmp_path / "a disk").rename(tmp_path / "old")
    shutil.copytree(tmp_path / "old", tmp_path / "a disk")
    again = DockerDriver(Mock(), Mock(), tmp_path / "a disk", Mock(), stop_grace=1)
    again._containers.last.update(driver._containers.last)
    found = await again.probe(NODE)
    assert not found.ok
    assert "state_dir" in found.answer


async def test_a_process_that_shows_no_such_mount_is_not_blamed(driver: DockerDriver) -> None:
    driver._containers.last[NODE.node] = Mock(pid=os.getpid(), id="/")
    assert (await driver.probe(NODE)).ok

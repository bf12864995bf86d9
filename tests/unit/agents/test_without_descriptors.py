# SPDX-License-Identifier: AGPL-3.0-or-later
"""An agent that has run out of file descriptors knows nothing of its nodes, and so calls none ill."""

from __future__ import annotations

import errno
import os
from dataclasses import replace
from pathlib import Path
from unittest.mock import AsyncMock, MagicMock, Mock, patch

import pytest

from agents.docker.driver import DockerDriver
from agents.docker.engine import DockerError
from agents.docker.errors import for_people
from agents.driver import HostUnreachable, NodeError
from agents.namespace import Namespace
from agents.network import NetworkError
from agents.restore import Restorer
from agents.verdicts import unobserved
from tests.unit.agents.documents import spec

NONE_LEFT = OSError(errno.EMFILE, "Too many open files")


@pytest.fixture
def driver(tmp_path: Path) -> DockerDriver:
    return DockerDriver(Mock(), Mock(), tmp_path, Mock(), stop_grace=1)


@pytest.mark.parametrize("kind", ["tcp", "http", "control"])
async def test_a_check_without_a_socket_has_no_result(driver: DockerDriver, kind: str) -> None:
    node = replace(spec(), health=Mock(kind=kind, timeout=9), control=Mock())
    namespace = MagicMock(socket=AsyncMock(side_effect=NONE_LEFT))
    with patch.object(driver, "_namespace", return_value=namespace), pytest.raises(HostUnreachable, match="open files"):
        await driver.probe(node)


def test_nor_has_a_program_that_cannot_be_started() -> None:
    with pytest.raises(HostUnreachable), for_people():
        raise NetworkError("the program ip cannot be started") from NONE_LEFT


def test_the_look_past_the_engine_does_not_end_the_agent(driver: DockerDriver) -> None:
    driver._containers.last["node"] = Mock(pid=os.getpid(), id="/")
    restorer = Mock(_driver=driver)
    with patch("io.FileIO", side_effect=NONE_LEFT):
        Restorer._without_engine(restorer, "node", HostUnreachable("too many open files"))
    assert restorer._saw.call_args.args[1].unanswered


def test_the_last_descriptor_is_given_back() -> None:
    with (
        patch.object(Namespace, "close", autospec=True, side_effect=Namespace.close) as close,
        pytest.raises(OSError, match="open files"),
        patch("builtins.open", side_effect=NONE_LEFT),
    ):
        Namespace.of_container(os.getpid(), "/")
    assert close.called


@pytest.mark.parametrize(("cause", "code"), [(NONE_LEFT, "no_descriptors"), (None, "failed")])
def test_its_own_lack_is_told_apart_from_that_of_docker(cause: OSError | None, code: str) -> None:
    with pytest.raises(NodeError) as caught, for_people():
        raise DockerError("cannot list containers: too many open files") from cause
    assert unobserved("h1", caught.value).code == code

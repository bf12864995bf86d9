# SPDX-License-Identifier: AGPL-3.0-or-later
"""A Docker host for the tests of one module, and an agent on it for each of them."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator, Iterator
from pathlib import Path

import pytest

from tests.integration.agent_support import HOST, Agent, DockerHost, docker_host, inside, running_agent
from tests.waiting import until


@pytest.fixture(scope="module")
def host(tmp_path_factory: pytest.TempPathFactory) -> Iterator[DockerHost]:
    with docker_host(tmp_path_factory.mktemp("agt")) as made:
        yield made


@pytest.fixture
async def agent(host: DockerHost, tmp_path: Path) -> AsyncIterator[Agent]:
    with inside(HOST):
        try:
            async with running_agent(host, tmp_path) as made:
                yield made
        finally:
            host.clear()


@pytest.fixture
async def watching(agent: Agent) -> AsyncIterator[Agent]:
    """An agent that listens on the host's NICs."""
    working = asyncio.create_task(agent.driver.background())
    await until(lambda: len(agent.driver._nics._ears) == 2)
    yield agent
    working.cancel()
    await asyncio.wait([working])

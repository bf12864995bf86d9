# SPDX-License-Identifier: AGPL-3.0-or-later
"""The rate of new connections, in a network namespace of the real kernel."""

from __future__ import annotations

import socket
from collections.abc import Iterator

import pytest

from agents.namespace import Namespace
from agents.network import run_program
from agents.policer import police
from tests.integration.unshared import unshared

_NODE = """
ip link add fab0 type veth peer name switch; ip address add 192.0.2.1/24 dev fab0
for link in lo switch fab0; do ip link set $link arp off up; done
"""
TRIES = 400


@pytest.fixture
def node() -> Iterator[Namespace]:
    yield from unshared(_NODE)


def dial(address: str = "192.0.2.2") -> None:
    for _ in range(TRIES):
        with socket.socket() as client:
            client.setblocking(False)
            client.connect_ex((address, 80))


async def test_what_is_beyond_the_rate_is_dropped_and_told_once(node: Namespace) -> None:
    assert await police(node, 5) == 0
    await node.run(dial)
    assert TRIES / 2 < await police(node, 5) < TRIES
    assert await police(node, 5) == 0


async def test_health_checks_inside_the_node_do_not_count(node: Namespace) -> None:
    await police(node, 5)
    await node.run(lambda: dial("192.0.2.1"))
    assert await police(node, 5) == 0


async def test_another_rate_holds_for_a_node_that_runs(node: Namespace) -> None:
    await police(node, 5)
    await police(node, 2 * TRIES)
    await node.run(dial)
    assert await police(node, 2 * TRIES) == 0


async def test_a_table_that_the_node_has_changed_is_made_anew(node: Namespace) -> None:
    await police(node, 5)
    changes = "add counter inet odyssey own; add rule inet odyssey output counter name own"
    await run_program(["nft", "--file", "-"], changes, node)
    assert await police(node, 5) == 0
    await node.run(dial)
    assert await police(node, 5) > 0

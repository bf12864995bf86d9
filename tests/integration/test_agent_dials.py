# SPDX-License-Identifier: AGPL-3.0-or-later
"""The kernel tells for whom the sockets of a namespace wait."""

from __future__ import annotations

import os
import socket
from contextlib import ExitStack

import pytest

from agents.metrics.namespace import DIALS, listening, unanswered
from tests.integration.agent_support import inside, run


@pytest.mark.skipif(os.geteuid() != 0, reason="network namespaces need root")
def test_targets_of_both_families_are_found_up_to_a_limit() -> None:
    name = f"ody-dials-{os.getpid()}"
    with ExitStack() as stack:

        def dial(address: str, port: int) -> None:
            one = stack.enter_context(socket.socket(socket.AF_INET6 if ":" in address else socket.AF_INET))
            one.setblocking(False)
            one.connect_ex((address, port))

        run("ip", "netns", "add", name)
        stack.callback(run, "ip", "netns", "del", name)
        for command in (
            "link add near type veth peer name far", "link set far up", "link set near arp off up",
            "addr add 192.0.2.1/24 dev near", "addr add fd00::1/64 dev near nodad",
        ):  # fmt: skip
            run("ip", "-n", name, *command.split())
        stack.enter_context(inside(name))
        for address in ("192.0.2.2", "::ffff:192.0.2.3", "fd00::2"):
            dial(address, 5432)
        assert unanswered() == {("192.0.2.2", 5432), ("192.0.2.3", 5432), ("fd00::2", 5432)}
        run("ip", "-n", name, "link", "set", "lo", "up")
        for port, address in enumerate(("0.0.0.0", "::", "192.0.2.1", "127.0.0.1", "::1"), 80):
            family = socket.AF_INET6 if ":" in address else socket.AF_INET
            stack.enter_context(socket.create_server((address, port), family=family))
        assert listening() == frozenset({("0.0.0.0", 80), ("::", 81), ("192.0.2.1", 82)})
        for _ in range(DIALS):
            stack.enter_context(socket.create_server(("0.0.0.0", 90), reuse_port=True))
        assert listening() is None
        for port in range(DIALS):
            dial("192.0.2.2", 1 + port)
        assert len(unanswered()) == DIALS

# SPDX-License-Identifier: AGPL-3.0-or-later
"""Two senders on one connection to a switch."""

from __future__ import annotations

import asyncio
import itertools
import socket
from collections.abc import AsyncIterator

import pytest

from controller.openflow.outlet import Outlet
from controller.openflow.wire import HEADER

Ends = tuple[asyncio.StreamWriter, asyncio.StreamReader]


def message(xid: int, size: int = 16) -> bytes:
    return HEADER.pack(4, 2, size, xid).ljust(size, b".")


@pytest.fixture
async def ends() -> AsyncIterator[Ends]:
    (_, ours), (switch, theirs) = [await asyncio.open_connection(sock=one) for one in socket.socketpair()]
    yield ours, switch
    ours.close()
    theirs.close()


async def test_a_request_never_lands_inside_a_message_of_os_ken(ends: Ends) -> None:
    outlet, os_ken = Outlet(ends[0], 60), asyncio.StreamReader()
    os_ken.feed_data(message(1)[:12])
    relay = asyncio.create_task(outlet.relay(os_ken))
    await asyncio.sleep(0)
    await outlet.send([message(2)])
    os_ken.feed_data(message(1)[12:])
    os_ken.feed_eof()
    await relay
    assert await ends[1].read() == message(2) + message(1)
    with pytest.raises(ConnectionError):
        await outlet.send([message(3)])


async def test_a_short_request_does_not_overtake_a_long_one(ends: Ends) -> None:
    outlet, long = Outlet(ends[0], 60), [message(xid, 60_000) for xid in range(20)]
    wanted = b"".join(long) + message(99)
    *_, found = await asyncio.gather(outlet.send(long), outlet.send([message(99)]), ends[1].readexactly(len(wanted)))
    assert found == wanted


async def test_a_switch_that_takes_nothing_is_given_up(ends: Ends) -> None:
    with pytest.raises(TimeoutError):
        await Outlet(ends[0], 0.05).send(itertools.repeat(message(1, 60_000)))
    assert ends[0].is_closing()

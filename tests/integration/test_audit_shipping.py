# SPDX-License-Identifier: AGPL-3.0-or-later
"""Audit records on their way to a real rsyslog."""

from __future__ import annotations

import asyncio
import signal
from collections.abc import Iterator
from dataclasses import replace
from typing import Any

import pytest

from odyssey.audit import ship
from odyssey.audit.ship import Shipper
from odyssey.cli.auditlog import verify_files
from odyssey.config import AuditSettings
from odyssey.state.audit import account
from odyssey.state.chain import AuditRow
from rdmp.endpoints import Endpoint
from rdmp.enrolment import pki_files
from tests.logserver import LogServer
from tests.unit.audit.conftest import site as site
from tests.unit.audit.site import Site
from tests.waiting import until


@pytest.fixture
def server(site: Site, monkeypatch: pytest.MonkeyPatch) -> Iterator[LogServer]:
    monkeypatch.setattr(ship, "SETTLE_SECONDS", 0.2)
    site.witness()
    started = LogServer(site.folder / "syslog", site.folder / "ca/ca.pem")
    yield started
    started.kill()


def shipper(site: Site, server: LogServer, **changed: Any) -> Shipper:
    settings = replace(AuditSettings(Endpoint.parse(server.endpoint), server.ca), **changed)
    return Shipper(site.store, settings, "o1", pki_files(site.folder / "o1"))


async def test_the_next_leader_goes_on_and_the_copy_can_be_verified(site: Site, server: LogServer) -> None:
    await site.store.commit(None, [account("user/jörg", "exec", text='ü \n ] " {"\0' * 999)])
    assert await shipper(site, server).ship()
    await site.witness().sign()
    assert await shipper(site, server).ship()
    assert not await shipper(site, server).ship()
    await until(lambda: server.numbers() == [1, 2])
    text = server.file.read_text()
    server.file.write_text(f"{text[:99]}\n{text}{text}")
    assert verify_files([server.file], site.folder / "ca/ca.pem")["faults"] == []


@pytest.mark.parametrize("end", [signal.SIGKILL, signal.SIGTERM, None])
async def test_what_sat_in_the_buffers_of_a_hung_server_is_sent_again(
    site: Site, server: LogServer, monkeypatch: pytest.MonkeyPatch, end: signal.Signals | None
) -> None:
    await site.write(20)
    sender = shipper(site, server)
    frame, loop = sender._frame, asyncio.get_running_loop()

    def hanging(row: AuditRow) -> bytes:
        if row.n == 1:
            server.hang()
            for delay, number in ((0.3, end), (0.31, signal.SIGCONT)) if end else ():
                loop.call_later(delay, server.process.send_signal, number)
        return frame(row)

    with monkeypatch.context() as patch, pytest.raises(OSError):
        patch.setattr(sender, "_frame", hanging)
        patch.setattr(ship, "SETTLE_SECONDS", 1.0 if end == signal.SIGTERM else 0.0)
        patch.setattr(ship, "BATCH_SECONDS", 15.0 if end else 0.5)
        await sender.ship()
    server.kill()
    server.start()
    assert await sender.ship()
    await until(lambda: set(server.numbers()) == set(range(1, 21)))


async def test_nothing_counts_as_shipped_unless_both_accept_each_other(site: Site, server: LogServer) -> None:
    await site.write(1)
    wrong: tuple[dict[str, Any], ...] = (
        {"syslog_ca": None},
        {"syslog": Endpoint.parse(server.endpoint.replace("127.0.0.1", "localhost"))},
        {"syslog_cert": server.ca.with_name("cert.pem"), "syslog_key": server.ca.with_name("key.pem")},
    )
    for changed in wrong:
        with pytest.raises(OSError):
            await shipper(site, server, **changed).ship()
    assert server.numbers() == []

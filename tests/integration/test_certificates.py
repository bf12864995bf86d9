# SPDX-License-Identifier: AGPL-3.0-or-later
"""A certificate that has ended: both sides say whose it is and what to do, and a new one is used at once."""

from __future__ import annotations

import asyncio
from pathlib import Path

import pytest

from rdmp.client import Client
from rdmp.contexts import Reloading
from rdmp.endpoints import Endpoint
from rdmp.rpc import RpcError
from rdmp.runner import ParticipantRunner
from rdmp.tls import Certificate, peer_certificate
from tests.integration.rdmp_support import FAST, Cluster, Pki, Recorder, running
from tests.waiting import PATIENCE, until


@pytest.fixture
def cluster(tmp_path: Path) -> Cluster:
    return Cluster(tmp_path, Pki(tmp_path / "pki"))


async def test_an_agent_is_told_why_it_is_refused_and_comes_back_with_a_new_one(
    cluster: Cluster, caplog: pytest.LogCaptureFixture
) -> None:
    async with cluster.hub() as (hub, port):
        files = cluster.pki.issue("agent", "h1", days=-1)
        runner = ParticipantRunner(
            Recorder(), cluster.folder / "journal", files.identity(), [Endpoint("tls", "127.0.0.1", port)], files, FAST
        )
        task = asyncio.create_task(runner.run())
        reason = "the certificate of odyssey://test/agent/h1 ended on"
        await until(lambda: any(reason in text and "odysseyctl host join h1" in text for text in caplog.messages))
        await until(lambda: [str(one.identity) for one in hub.shut_out()] == ["odyssey://test/agent/h1"])
        assert hub.counters()["refused"]["certificate_ended"] >= 1
        cluster.pki.issue("agent", "h1")
        async with asyncio.timeout(PATIENCE):
            await runner.connected()
        assert hub.shut_out() == []
        await runner.stop()
        await task


async def test_a_connection_ends_when_its_certificate_does(cluster: Cluster, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("rdmp.hub.REVIEW_SECONDS", 0.02)
    files = cluster.pki.issue("agent", "h1", days=2)
    async with cluster.hub() as (hub, port), running(Recorder(), cluster.folder / "journal", files, [port]):
        monkeypatch.setattr(hub.gate, "_clock", lambda: files.certificate().begins - 1)
        assert hub.review() == 0
        monkeypatch.setattr(hub.gate, "_clock", lambda: files.certificate().ends)
        await until(lambda: not hub.peers())
        assert hub.shut_out() == [files.certificate()]


async def test_a_server_shows_its_renewed_certificate_without_a_restart(cluster: Cluster) -> None:
    files = cluster.pki.issue("orchestrator", "o1", days=2)
    context = Reloading(files)

    async def shown() -> Certificate:
        server = await asyncio.start_server(lambda _, writer: writer.close(), "127.0.0.1", 0, ssl=context.now())
        async with server:
            port = server.sockets[0].getsockname()[1]
            client = cluster.pki.issue("agent", "h1").client_context()
            _, writer = await asyncio.open_connection("127.0.0.1", port, ssl=client, server_hostname="")
            writer.close()
            return peer_certificate(writer.get_extra_info("ssl_object"))

    before = await shown()
    assert before == files.certificate()
    files.key.write_text("half")
    assert await shown() == before, "the last good files serve"
    cluster.pki.issue("orchestrator", "o1", days=90)
    assert before != await shown() == files.certificate()


async def test_whoever_connects_is_told_that_the_orchestrators_has_ended(
    cluster: Cluster, monkeypatch: pytest.MonkeyPatch
) -> None:
    issue = cluster.pki.issue
    monkeypatch.setattr(cluster.pki, "issue", lambda role, name: issue(role, name, days=-1))
    async with cluster.hub() as (_, port):
        alice = issue("operator", "alice")
        with pytest.raises(RpcError, match=r"orchestrator/o1 ended on .* `odysseyctl ca issue orchestrator o1"):
            await Client(FAST).connect(Endpoint("tls", "127.0.0.1", port), alice)

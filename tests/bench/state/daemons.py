# SPDX-License-Identifier: AGPL-3.0-or-later
"""Real odysseyd processes on one store, without hosts: how long they take to start, take over, export and import."""

from __future__ import annotations

import asyncio
import contextlib
import json
import signal
import time
from collections.abc import Callable, Iterator, Mapping
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any

from lab import processes
from lab.bootstrap import toml
from lab.daemons import READY_TIMEOUT, script
from lab.settings import LEASE
from lab.shell import run, tail
from odyssey.security.ca import CertificateAuthority
from rdmp.client import Client
from rdmp.endpoints import Endpoint
from rdmp.rpc import RpcError
from tests.bench.rdmp.support import BenchError, memory
from tests.bench.state.cluster import Cluster
from tests.bench.state.commits import leading
from tests.ports import free_port

LOOK = 0.02
"""Seconds between two questions to a daemon that is waited for."""
MB = 1e6


@dataclass(frozen=True, slots=True)
class Life:
    """Seconds of each turn, and resident megabytes, by what was measured."""

    seconds: dict[str, list[float]] = field(default_factory=dict)
    megabytes: dict[str, float] = field(default_factory=dict)

    @contextlib.contextmanager
    def timing(self, what: str) -> Iterator[None]:
        """Add the time of this block."""
        begun = time.monotonic()
        yield
        self.seconds.setdefault(what, []).append(round(time.monotonic() - begun, 3))


class Orchestrator:
    """One odysseyd in a folder of its own, whose name it has."""

    def __init__(self, folder: Path, url: str | None, authority: CertificateAuthority) -> None:
        self.folder, self.socket, self.pid = folder, folder / "odysseyd.sock", 0
        self.port = free_port()
        authority.issue("orchestrator", folder.name, folder / "pki")
        own = {"cluster": "lab", "name": folder.name, "tls_listen": f"127.0.0.1:{self.port}"}
        own |= {"state_dir": str(folder), "pki_dir": str(folder / "pki")}
        store = {"backups": 0, **({"url": url, "lease": LEASE} if url else {})}
        (config := folder / "odysseyd.toml").write_text(toml({"odysseyd": own, "store": store}), encoding="utf-8")
        command = (script("odysseyd"), "--config", str(config))
        self.process = processes.Process(folder.name, command, folder / "pid", folder / "log", str(config))

    async def start(self, role: str) -> None:
        """Start it, and wait until it has a role."""
        self.pid = processes.start(self.process)
        await self.becomes(role)

    async def becomes(self, role: str) -> None:
        """Wait until `status` tells this role, with an epoch: a standby has none before it has read the store."""
        end = time.monotonic() + READY_TIMEOUT
        while processes.alive(self.pid) and time.monotonic() < end:
            with contextlib.suppress(RpcError):
                if (status := await self.ask("status"))["role"] == role and status["epoch"]:
                    return
            await asyncio.sleep(LOOK)
        raise BenchError(f"{self.process.name} has not become {role}{tail(self.process.log)}")

    async def ask(self, method: str, **params: Any) -> Mapping[str, Any]:
        """One RPC at its socket."""
        async with Client() as client:
            await client.connect(Endpoint("unix", path=str(self.socket)))
            return await client.call(method, params, timeout=READY_TIMEOUT)

    def kill(self) -> None:
        """End it if it runs."""
        if (pid := processes.pid_of(self.process.pidfile, self.process.mark)) is not None:
            processes.stop([(self.process.name, pid)], number=signal.SIGKILL)


async def measure(folder: Path, fresh: Callable[[], str | None], cluster: Cluster | None, turns: int) -> Life:
    """The life of two orchestrators on a database of `fresh`, or of one on SQLite; empty without a `cluster`."""
    found, url, authority = Life(), fresh(), CertificateAuthority.create(folder / "ca", "lab")
    first, second = (Orchestrator(folder / name, url, authority) for name in ("o1", "o2"))
    if cluster is not None:
        async with leading(first.folder, url) as store:
            await store.replace(cluster.contents, cluster.audit)
    file = folder / "export.jsonl"
    try:
        with found.timing("start"):
            await first.start("leader")
        if cluster is not None:
            with found.timing("export"):
                run([script("odysseyctl"), "--socket", str(first.socket), "store", "export", str(file)])
            found.megabytes.update(file=file.stat().st_size / MB, peak=_peak(first.pid) / MB)
        if url is None:
            first.kill()
            await first.start("leader")
        last = first if url is None else await _takeovers(found, first, second, turns)
        nodes = (await last.ask("state.get", prefix="node/"))["documents"]
        if cluster and len(nodes) != sum(one.key.startswith("state/node/") for one in cluster.contents.documents):
            raise BenchError(f"the last leader knows {len(nodes)} nodes, which are not those that were stored")
        found.megabytes["leader"] = memory(last.pid) / MB
    finally:
        first.kill()
        second.kill()
    if cluster is not None:
        _import(found, Orchestrator(folder / "o3", fresh(), authority), file)
    return found


async def _takeovers(found: Life, leader: Orchestrator, standby: Orchestrator, turns: int) -> Orchestrator:
    """Returns who leads in the end."""
    for turn in range(turns):
        for what, number in (("killed", signal.SIGKILL), ("stopped", signal.SIGTERM)):
            with found.timing("standby"):
                await standby.start("standby")
            await asyncio.sleep((turn + 1) / turns * LEASE / 5)  # evenly between two signs of life
            found.megabytes["standby"] = memory(standby.pid) / MB
            with found.timing(what):
                processes.send(leader.pid, number)
                await standby.becomes("leader")
            leader.kill()
            leader, standby = standby, leader
    return leader


def _import(found: Life, into: Orchestrator, file: Path) -> None:
    with found.timing("import"):
        run([*into.process.argv, "--import", str(file)])
    with found.timing("parse"), file.open("rb") as lines:
        for line in lines:
            json.loads(line)


def _peak(pid: int) -> int:
    """The most memory that a process has had resident, in bytes."""
    return int(Path(f"/proc/{pid}/status").read_text(encoding="utf-8").partition("VmHWM:")[2].split()[0]) * 1024

# SPDX-License-Identifier: AGPL-3.0-or-later
"""The setting of the family `state`: the shop, three orchestrators on a database, a customer who asks all the time.

Always: no request fails, no container is restarted, and at the end nothing is open, in doubt or half done.
"""

from __future__ import annotations

import asyncio
import json
import os
import signal
from abc import abstractmethod
from collections.abc import Mapping
from pathlib import Path
from typing import Any

from lab import Lab, LabError, bootstrap, netns
from lab.daemons import script
from lab.databases import Servers
from lab.demo.load import Load
from lab.demo.world import ASK_TIMEOUT, SETTLE_TIMEOUT, CtlResult, World, WorldError, until
from rdmp.client import Client
from rdmp.endpoints import Endpoint
from rdmp.rpc import RpcError
from tests.accept.scenario import Note, Options, Report, Scenario
from tests.accept.shop import DOCUMENT, URL

RATE = 25.0
"""Requests of the customer a second."""


class Plane(World):
    """A lab's management plane. `ask` goes to whoever leads, `ctl` to all orchestrators over TLS."""

    def __init__(self, lab: Lab) -> None:
        super().__init__(lab, json.loads(DOCUMENT.read_bytes()))
        self.orchestrators = lab.settings.orchestrators
        self.daemons = (*self.orchestrators, "controller", *self.agents)
        self.measured: dict[str, Any] = {}
        self.violations: list[str] = []
        self.may_restart: set[str] = set()
        """Nodes whose containers the scenario itself ends."""
        self.may_forget: set[str] = set()
        """Transactions that were seen committed, and that the scenario pushes out of the 1,000 which are kept."""
        self.may_lose: list[tuple[float, float]] = []
        """From when to when (seconds since 1970) the scenario itself breaks the way of requests."""

    @property
    def database(self) -> Servers:
        assert self.lab.database is not None, "this scenario's store is SQLite"
        return self.lab.database

    def check(self, holds: object, text: str) -> None:
        """Note `text` as a broken promise unless it holds."""
        if not holds:
            self.violations.append(text)

    async def ask(
        self, method: str, params: Mapping[str, Any] | None = None, *, at: str | None = None
    ) -> Mapping[str, Any]:
        """One RPC at the Unix socket of the leader, or of the orchestrator `at`. Raises RpcError."""
        socket = self.lab.settings.socket_of(at or self.lab.daemons.serving())
        async with Client() as client:
            await client.connect(Endpoint("unix", path=str(socket)))
            return dict(await client.call(method, params or {}, timeout=ASK_TIMEOUT))

    async def start_ctl(self, *arguments: str) -> asyncio.subprocess.Process:
        """Start odysseyctl on the management network. A `--server` or `--pki` at the front goes over the lab's."""
        settings = self.lab.settings
        pki = bootstrap.pki_directory(settings, "operator")
        servers = ("--server", ",".join(settings.servers()), "--pki", str(pki))
        command = [script("odysseyctl"), *(() if "--socket" in arguments else servers), *arguments]
        return await asyncio.create_subprocess_exec(
            *netns.inside(settings.netns("mgmt"), command), env={**os.environ, "NO_COLOR": "1"},
            stdin=asyncio.subprocess.DEVNULL, stdout=asyncio.subprocess.PIPE, stderr=asyncio.subprocess.PIPE,
        )  # fmt: skip

    async def ctl_at(self, orchestrator: str, *arguments: str, check: bool = True) -> CtlResult:
        """Run odysseyctl as root at the Unix socket of one orchestrator."""
        return await self.ctl("--socket", str(self.lab.settings.socket_of(orchestrator)), *arguments, check=check)

    async def leader(self) -> str:
        """Wait until exactly one orchestrator has its port open, and name it."""
        found: list[str] = []

        async def look() -> bool:
            found[:] = self.lab.daemons.leaders()
            return len(found) == 1

        await until(look, SETTLE_TIMEOUT, lambda: f"one leader; there are {found}")
        return found[0]

    async def epoch(self) -> int:
        """The epoch of the leader, once there is one."""
        return int((await self.ask("status", at=await self.leader()))["epoch"])

    async def knows(self, call: str) -> bool:
        """Whether `call show` finds a call."""
        shown = await self.ctl("call", "show", call, check=False)
        return f"there is no call {call}" not in shown.err

    async def restart(self, orchestrator: str) -> None:
        """Stop an orchestrator if it runs, start it, and wait until it answers, as a standby or as the leader."""
        await self.stop(orchestrator)
        await self.start(orchestrator)
        await asyncio.to_thread(self.lab.daemons.wait_served, orchestrator)

    def signal(self, daemon: str, number: signal.Signals) -> None:
        """Signal a daemon, and wait for nothing."""
        os.kill(self.pid(daemon), number)

    async def starts(self) -> dict[tuple[str, str, str], str]:
        """When each container was started, by node, role and the transaction that made it."""
        return {(one.node, one.role, one.tx): one.started for one in await self.containers(inspect=True)}


def configure(lab: Lab, changes: bootstrap.Changes, *daemons: str) -> None:
    """Change the configuration of daemons, by default of all orchestrators, from their next start on."""
    for daemon in daemons or lab.settings.orchestrators:
        bootstrap.configure(lab.settings, daemon, changes)


def shift_clock(lab: Lab, daemon: str, offset: str) -> None:
    """From its next start on a daemon's wall clock is off, such as by `+1h`."""
    library = next(Path("/usr/lib").glob("*/faketime/libfaketimeMT.so.1"), None)
    if library is None:
        raise LabError("faketime is missing: `make setup-tests` installs it")
    lab.daemons.environments[daemon] = {
        "LD_PRELOAD": str(library), "FAKETIME": offset,
        "FAKETIME_DONT_FAKE_MONOTONIC": "1", "FAKETIME_FORCE_MONOTONIC_FIX": "0",
    }  # fmt: skip


def run_from(lab: Lab, daemon: str, tree: Path | None) -> None:
    """From its next start on a daemon takes the packages that lie in another source tree; None: in this one again."""
    lab.daemons.environments[daemon] = {"PYTHONPATH": str(tree)} if tree else {}


class StateScenario(Scenario):
    """One that plays in this setting; o1 leads at first. With `store = "sqlite"` there is only `odysseyd`."""

    store = "postgresql"

    @abstractmethod
    async def play(self, plane: Plane, options: Options, note: Note) -> None:
        """Carry it out, with `plane.check` and `plane.measured`. At its end all members have to run."""

    async def run(self, lab: Lab, options: Options, note: Note) -> Report:
        plane = Plane(lab)
        await plane.ctl("platform", "apply", str(DOCUMENT))
        await plane.settled()
        before = await plane.starts()
        async with Load(lab.netns("edge"), [URL], rate=RATE) as load:
            await load.reaches("start", 10)
            note("the shop serves")
            try:
                await self.play(plane, options, note)
                await plane.settled()
                forgotten = tuple(f"transaction {tx} is not committed" for tx in plane.may_forget)
                plane.violations += [one for one in await plane.half_done() if not one.endswith(forgotten)]
            except (WorldError, LabError, RpcError) as error:
                plane.violations.append(str(error))
            counts = await load.finish()
        lost = [one for one in load.lost if not any(a <= one.ended and one.begun <= b for a, b in plane.may_lose)]
        plane.check(not lost, f"{len(lost)} requests failed: {lost[:3]}")
        for (node, role, tx), started in (await plane.starts()).items():
            same = before.get((node, role, tx), started) == started
            plane.check(same or node in plane.may_restart, f"the {role} of {node} was restarted")
        return Report({**plane.measured, "requests": counts.sent, "failed": counts.failed}, tuple(plane.violations))

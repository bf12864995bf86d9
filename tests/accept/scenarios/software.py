# SPDX-License-Identifier: AGPL-3.0-or-later
"""Software that nobody here wrote, run by the commands in the README of its example."""

from __future__ import annotations

import asyncio
import json
import os
import shlex
import shutil
import socket
import sys
import tempfile
import time
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from datetime import UTC, datetime
from pathlib import Path
from typing import Any

from lab import Lab
from lab.demo import netns, web
from lab.demo.load import Load
from lab.demo.observe import WORKLOAD, Container
from lab.demo.world import World, WorldError, finish_ctl
from tests.accept.scenario import Note, Options, Report, Scenario
from tests.accept.shop import holds

EXAMPLE = Path(__file__).parents[3] / "examples/nautobot"
API = "http://172.24.0.1/api"
OLD, NEW = "3.0.10", "3.0.11"
MIGRATION = "vpn.0003_vpntunnel_secrets_group"
"""The one between the two. The load reads the table that it changes."""
RATE = 4.0
"""Requests a second on kept connections, and as many on new ones: Nautobot needs some 50 ms of a processor for each."""
PATIENCE = 20.0
"""Seconds after which a request is lost: the migration and both versions share the processors of one machine."""
LONGEST = 1800.0
"""Seconds for one command."""
SILENCE = 3.0
"""Seconds without an answer after which a port counts as closed."""
SMTP, OTHER = 25, 2525
TOKEN = "0" * 40
SEED = f"""
from nautobot.extras.models import Status
from nautobot.users.models import Token, User
from nautobot.vpn.models import VPNTunnel
Token.objects.create(user=User.objects.create_superuser("load"), key="{TOKEN}")
VPNTunnel.objects.create(name="ithaca", status=Status.objects.get(name="Active"))
"""
HEADER = f"Authorization: Token {TOKEN}"


class Nautobot(Scenario):
    """`examples/nautobot`."""

    name = "software-1"
    title = "Nautobot starts from its compose file, is updated under load, and sends mail"

    async def run(self, lab: Lab, options: Options, note: Note) -> Report:
        with tempfile.TemporaryDirectory() as folder:
            copy = shutil.copytree(EXAMPLE, Path(folder, "nautobot"), ignore=shutil.ignore_patterns("nautobot.json"))
            reader = Reader(lab, copy, note)
            await reader.start()
            await reader.update()
            await reader.mail()
        return Report(reader.measured, (*reader.violations, *await reader.world.half_done()))


class Reader:
    """Somebody who types what the README in `folder` says, and looks at what comes of it."""

    def __init__(self, lab: Lab, folder: Path, note: Note) -> None:
        self.world = World(lab, {"platform": "nautobot", "networks": {}})
        self.measured: dict[str, Any] = {}
        self.violations: list[str] = []
        self._edge = self.world.edge()
        self._folder = folder
        self._note = note

    async def start(self) -> None:
        """It serves, and gets a user and something to show."""
        await self._follow("Prepare")
        await self._follow("Start")
        await self.world.ctl("run", "nautobot/app", "--", "nautobot-server", "shell", "--command", SEED)
        await self._serves(OLD)

    async def update(self) -> None:
        """No request is lost, and the migration runs once, before any new node."""
        before, begun = await self._containers(), datetime.now(UTC)
        kept, fresh = (
            Load(self._edge.namespace, [f"{API}/vpn/vpn-tunnels/"], rate=RATE, fields=["count"], keep=keep,
                 headers=[HEADER], timeout=PATIENCE)
            for keep in (4, 0)
        )  # fmt: skip
        async with kept, fresh:
            await asyncio.gather(kept.reaches("start", 10), fresh.reaches("start", 10))
            await self._follow("Update")
            await self._serves(NEW)
            counts = [await kept.finish(), await fresh.finish()]
        sent, answered = sum(one.sent for one in counts), sum(one.ok for one in counts)
        slowest = max(one.slowest.get("start", 0.0) for one in counts)
        self.measured |= {"requests": sent, "failed": sent - answered, "slowestSeconds": slowest}
        self._expect(f"lost requests {[one.failures[:5] for one in counts]}", sent - answered, 0)
        new = {name: one for name, one in (await self._containers()).items() if one != before[name]}
        self._expect("replaced or started again", sorted(new), ["app", "scheduler", "worker"])
        await self._migrated(begun, min(datetime.fromisoformat(one.started) for one in new.values()))

    async def mail(self) -> None:
        """Mail arrives; somebody listens on another port too, and is not reached."""
        edge, nodes = self._edge, await self._containers()
        async with self._mail_server() as box:
            await self._follow("Mail")
            mails = [file.read_text(encoding="utf-8") for file in box.iterdir()]
            self.measured["mails"] = sum("To: noc@example.org" in mail for mail in mails)
            self._expect("mails", self.measured["mails"], 1)
            with netns.inside(edge.namespace, lambda: socket.create_server((edge.address, OTHER))):
                for network, port, wanted in (("app", SMTP, True), ("app", OTHER, False), ("db", SMTP, False)):
                    found = await self._connects(netns.of_pid(nodes[network].pid), port)
                    self._expect(f"{network} reaches port {port} outside", found, wanted)

    async def _migrated(self, begun: datetime, first_node: datetime) -> None:
        """Django notes each migration in the database, with its time."""
        query = f"select app || '.' || name from django_migrations where applied > '{begun}'"
        rows = await self.world.ctl("exec", "nautobot-db-1", "--", "psql", "-U", "nautobot", "-Atc", query)
        self._expect("migrations", rows.out.split(), [MIGRATION])
        log = await self.world.ctl("logs", "nautobot-app-migrate")
        self._expect("the task tells that it has migrated", f"Applying {MIGRATION}" in log.out, True)
        events = await self.world.ctl("events", "--topic", "task.done", "--since", begun.isoformat(), "-o", "json")
        ends = [datetime.fromisoformat(json.loads(line)["time"]) for line in events.out.splitlines()]
        self._expect("for each task, that it ended before a new node began", [end < first_node for end in ends], [True])

    async def _serves(self, version: str) -> None:
        """Wait until the application tells this version, and its worker answers it by way of Redis."""
        curl = ["nsenter", f"--net={self._edge.namespace}", "curl", "-fsS", "-m", "30", "-H", HEADER, f"{API}/status/"]

        async def look() -> bool:
            status = json.loads(await self._shell(shlex.join(curl)))
            return (status["nautobot-version"], status["celery-workers-running"]) == (version, 1)

        await holds(look, 120, f"Nautobot {version} serves, with one worker")

    async def _follow(self, heading: str) -> None:
        """Run the block of commands below a heading of the README."""
        section = (self._folder / "README.md").read_text(encoding="utf-8").partition(f"\n## {heading}\n")[2]
        begun = time.monotonic()
        for line in section.split("```")[1].strip().splitlines():
            self._note(f"$ {line}")
            await self._shell(line)
        self.measured[f"{heading.lower()}Seconds"] = round(time.monotonic() - begun)

    async def _shell(self, line: str) -> str:
        """What a command prints. Raises WorldError if it fails."""
        process = await asyncio.create_subprocess_shell(
            f"exec {line}", cwd=self._folder,
            env={**os.environ, "PATH": f"{Path(sys.executable).parent}:{os.environ['PATH']}"},
            stdin=asyncio.subprocess.DEVNULL, stdout=asyncio.subprocess.PIPE, stderr=asyncio.subprocess.PIPE,
        )  # fmt: skip
        result = await finish_ctl(process, line.split()[1:], note=self._note, timeout=LONGEST)
        if result.code != 0:
            raise WorldError(f"{line} ended with {result.code}: {result.reason()}")
        return result.out

    @asynccontextmanager
    async def _mail_server(self) -> AsyncIterator[Path]:
        """An SMTP server behind the border; gives the folder that has a file for each mail."""
        edge, box = self._edge, self._folder / "mail"
        server = await asyncio.create_subprocess_exec(
            "nsenter", f"--net={edge.namespace}", "/usr/bin/python3", "-m", "aiosmtpd", "-n",
            "-l", f"{edge.address}:{SMTP}", "-c", "aiosmtpd.handlers.Mailbox", box,
        )  # fmt: skip
        try:
            await holds(lambda: self._connects(edge.namespace, SMTP), 60, "the mail server listens")
            yield box / "new"
        finally:
            if server.returncode is None:
                server.kill()
            await server.wait()

    async def _connects(self, namespace: Path, port: int) -> bool:
        try:
            (await web.connect(namespace, self._edge.address, port, SILENCE)).close()
        except OSError:
            return False
        return True

    async def _containers(self) -> dict[str, Container]:
        """The one container of each network, as the engines tell it."""
        found = await self.world.containers(inspect=True)
        by_node = {one.node: one for one in found if one.role == WORKLOAD}
        return {node["network"]: by_node[node["node"]] for node in await self.world.nodes(None, "admitted")}

    def _expect(self, what: str, found: object, wanted: object) -> None:
        if found != wanted:
            self.violations.append(f"{what}: {found}, expected {wanted}")

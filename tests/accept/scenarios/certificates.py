# SPDX-License-Identifier: AGPL-3.0-or-later
"""Certificates renew themselves, also late, and the CA is replaced while all runs."""

from __future__ import annotations

import asyncio
import itertools
import re
import shutil
import subprocess
import time
from collections import Counter
from datetime import timedelta
from pathlib import Path

from lab import Lab, bootstrap, netns
from lab.daemons import script
from lab.demo.world import SETTLE_TIMEOUT, until
from lab.settings import ENROL_PORT, EXCHANGE_PORT, MANAGEMENT_ADDRESS, METRICS_PORTS, OPENFLOW_PORT, RDMP_PORT
from lab.shell import run
from odyssey.cli.exits import Exit
from odyssey.security.ca import CertificateAuthority
from rdmp.client import Client
from rdmp.endpoints import Endpoint
from rdmp.enrolment import pki_files
from tests.accept.plane import Plane, StateScenario, configure
from tests.accept.scenario import Note, Options


async def connected(plane: Plane) -> set[str]:
    return {host["host"] for host in (await plane.ask("host.list"))["hosts"] if host["connected"]}


async def comes_back(plane: Plane, host: str) -> float:
    """Seconds until a host is connected, at most 60."""

    async def there() -> bool:
        return host in await connected(plane)

    began = time.monotonic()
    await until(there, 60, lambda: f"{host} to be connected")
    return round(time.monotonic() - began, 1)


class Slept(StateScenario):
    name = "state-11"
    title = "a host that slept (certificates last half of MINUTES, the scenario nine of their lives)"

    @staticmethod
    def _life(options: Options) -> float:
        return max(30.0, 30 * options.minutes)

    def prepare(self, lab: Lab, options: Options) -> None:
        configure(lab, {"odysseyd": {"certificate_life": self._life(options)}})
        authority = CertificateAuthority.load(bootstrap.ca_directory(lab.settings))
        authority.life = timedelta(seconds=self._life(options))
        for name in (*lab.settings.orchestrators, "controller"):
            role = "controller" if name == "controller" else "orchestrator"
            authority.issue(role, name, bootstrap.pki_directory(lab.settings, name))

    async def play(self, plane: Plane, options: Options, note: Note) -> None:
        life, settings = self._life(options), plane.lab.settings
        monitor = bootstrap.pki_directory(settings, "prometheus")
        await plane.ctl("--pki", str(monitor), "ca", "renew")
        seen = await self._events(plane, 6 * life)
        daemons = (*settings.orchestrators, "controller", *settings.hosts)
        renewals = {name: seen["certificate.renewed", name] for name in daemons}
        others = [key for key in seen if key[0] != "certificate.renewed"]
        plane.measured |= {"life": life, "renewals": renewals, "disconnections and warnings": len(others)}
        plane.check(min(renewals.values()) >= 6, f"too few renewals: {renewals}")
        plane.check(not others, f"somebody was disconnected or warned of: {others}")
        note(f"left alone for {6 * life:g} s; now h3 and a standby sleep")
        await plane.stop(plane.agents[-1], "o3")
        await asyncio.sleep(3 * life)
        await plane.start(plane.agents[-1], "o3")
        plane.measured["back after seconds"] = await comes_back(plane, "h3")

        async def all_three() -> bool:
            return len((await plane.ask("status"))["orchestrators"]) == 3

        await until(all_three, 60, lambda: "the standby to be connected")
        late = await plane.ctl("--pki", str(monitor), "ca", "renew", "--if-due", "-o", "json")
        plane.check(late.json()["ends"] > time.time(), "the monitor's certificate was not renewed late")

    async def _events(self, plane: Plane, seconds: float) -> Counter[tuple[str, str]]:
        seen: Counter[tuple[str, str]] = Counter()
        async with Client() as client:
            await client.connect(Endpoint("unix", path=str(plane.lab.settings.socket_of(await plane.leader()))))
            try:
                async with asyncio.timeout(seconds):
                    async for event in await client.subscribe(["certificate.*", "peer.lost"]):
                        seen[event.topic, event.data["name"]] += 1
            except TimeoutError:
                pass
        return seen


class Rotation(StateScenario):
    name = "state-12"
    title = "rotation of the CA"

    def __init__(self) -> None:
        self._turn = asyncio.Lock()

    async def play(self, plane: Plane, options: Options, note: Note) -> None:
        settings = plane.lab.settings
        folder, old = (bootstrap.pki_directory(settings, name) for name in ("ca-next", "old"))
        shutil.copytree(bootstrap.pki_directory(settings, "operator"), old)
        await plane.ctl("ca", "init", "--cluster", settings.cluster, "--dir", str(folder))
        asleep = {node["node"] for node in await plane.nodes() if node["host"] == "h3"}
        await plane.stop(plane.agents[-1])
        done = asyncio.Event()
        scaling = asyncio.create_task(self._scale(plane, done))
        try:
            await self._trust(plane, folder)
            note("phase trust waits for h3 alone")
            await self._sign(plane)
        finally:
            done.set()
            await scaling
        note("the CA is replaced")
        await plane.start(plane.agents[-1])
        command = (await plane.ctl("host", "join", "h3", "-o", "json")).json()["command"]
        plane.check("h3" not in await connected(plane), "h3 came in with a certificate of the old CA")
        command = command.replace("odysseyctl", script("odysseyctl"))
        command += f" --pki {bootstrap.agent_directory(settings, 'h3') / 'pki'}"
        await asyncio.to_thread(run, netns.inside(settings.netns("h3"), ["sh", "-s"]), stdin=command)
        plane.measured["h3 back after seconds"] = await comes_back(plane, "h3")
        plane.check(asleep and asleep <= {node["node"] for node in await plane.nodes()}, "h3 has lost nodes")
        await self._ports(plane, old)
        await plane.ctl("audit", "verify")

    async def _scale(self, plane: Plane, done: asyncio.Event) -> None:
        least = len(await plane.nodes("app", "admitted"))
        for calls in itertools.count(1):
            async with self._turn:
                result = await plane.ctl("network", "scale", "shop/app", str(least + calls % 2), check=False)
            plane.check(result.code == 0, f"a scale call ended with {result.code}: {result.err[-400:]}")
            plane.measured["scale calls"] = calls
            if done.is_set():
                return

    async def _trust(self, plane: Plane, folder: Path) -> None:
        begun = await plane.ctl("ca", "rotate", "--next", str(folder), "--wait", "3", check=False)
        named = all(name in begun.out for name in ("agent/h3", "switch/sw1"))
        plane.check(begun.code == Exit.PENDING and named, f"it does not wait for h3 and the switches: {begun}")
        for name, switch in plane.lab.switches.items():
            pki = bootstrap.pki_directory(plane.lab.settings, f"{name}-next")
            await plane.ctl("ca", "issue", "switch", name, "--dir", str(folder), "--out", str(pki))
            await asyncio.to_thread(switch.vsctl, "set-ssl", *(f"{pki}/{one}.pem" for one in ("key", "cert", "ca")))
        await self._restart(plane)
        await self._reaches(plane, "trust", "agent/h3")

    async def _sign(self, plane: Plane) -> None:
        """A standby that is stopped holds this phase, so that daemons can start in it."""
        leader = await plane.leader()
        standby = next(name for name in plane.orchestrators if name != leader)
        await plane.stop(standby)
        await plane.ctl("ca", "rotate", "--without", "h3", "--wait", "0", check=False)
        await self._reaches(plane, "sign", f"orchestrator/{standby}")
        await self._restart(plane)
        await self._reaches(plane, "sign", f"orchestrator/{standby}")
        await plane.start(standby)
        await self._reaches(plane, "steady")

    async def _restart(self, plane: Plane) -> None:
        """A takeover, and a start of each kind of daemon; not during a scale call, which would fail for that alone."""
        async with self._turn:
            await plane.restart(await plane.leader())
            await plane.leader()
            await plane.stop("controller", plane.agents[0])
            await plane.start("controller", plane.agents[0])
            await comes_back(plane, "h1")

            async def switches() -> bool:
                members = (await plane.ask("ca.show"))["members"]
                return all(one["issuer"] for one in members if one["subject"].startswith("switch/"))

            await until(switches, SETTLE_TIMEOUT, lambda: "the switches to be connected")

    async def _reaches(self, plane: Plane, *wanted: str) -> None:
        found: list[str] = []

        async def look() -> bool:
            told = await plane.ask("ca.show")
            found[:] = told["phase"], *told["waitsFor"]
            return tuple(found) == wanted

        await until(look, SETTLE_TIMEOUT, lambda: f"{wanted}; it is {found}")

    async def _ports(self, plane: Plane, old: Path) -> None:
        """Each shows the new issuer, and each that asks for a certificate ends the handshake of an old one."""
        settings, files = plane.lab.settings, pki_files(old)
        at, leader = settings.management_address, await plane.leader()
        name = (await plane.ctl("ca", "status", "-o", "json")).json()["current"]["name"]
        plane.check(name != files.certificate().issuer, "the CA is the old one")
        ports = [
            (at(leader), RDMP_PORT), (at(leader), ENROL_PORT),
            (MANAGEMENT_ADDRESS, OPENFLOW_PORT), (MANAGEMENT_ADDRESS, METRICS_PORTS["controller"]),
            *((at(one), METRICS_PORTS["odysseyd"]) for one in settings.orchestrators),
            *itertools.product(map(at, settings.hosts), (EXCHANGE_PORT, METRICS_PORTS["agent"])),
        ]  # fmt: skip
        client = ["openssl", "s_client", "-ign_eof", "-cert", str(files.cert), "-key", str(files.key), "-connect"]
        for host, port in ports:
            command = netns.inside(settings.netns("mgmt"), [*client, f"{host}:{port}"])
            said = await asyncio.to_thread(
                subprocess.run, command, input=b"GET / HTTP/1.0\r\n\r\n",
                stdout=subprocess.PIPE, stderr=subprocess.STDOUT, timeout=60, check=False,
            )  # fmt: skip
            text = said.stdout.decode(errors="replace")
            plane.check(re.search(f"issuer=CN ?= ?{name}", text), f"{host}:{port} does not show {name}")
            # asyncio closes without sending the alert; after a handshake that succeeded it would say goodbye.
            refused = re.search("alert unknown ca|unexpected eof|errno=104", text) and "HTTP/" not in text
            plane.check(refused or port == ENROL_PORT, f"{host}:{port} takes the old CA: {text[-200:]}")
        plane.measured["ports"] = len(ports)

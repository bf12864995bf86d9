# SPDX-License-Identifier: AGPL-3.0-or-later
"""A host is thrown out and comes back; the CA's key stays in a token."""

from __future__ import annotations

import asyncio
import os
import shutil
import time
from datetime import datetime
from pathlib import Path
from unittest.mock import patch

from cryptography import x509
from cryptography.hazmat.primitives.serialization import load_pem_private_key

from lab import Lab, LabError, bootstrap, netns
from lab.daemons import script
from lab.demo.world import SETTLE_TIMEOUT, until
from lab.settings import ENROL_PORT
from lab.shell import run
from rdmp.enrolment import pki_files
from tests.accept.plane import Plane, StateScenario, configure
from tests.accept.scenario import Note, Options
from tests.softhsm import SoftHsm

HOST = "h3"
LIFE = 90.0
"""Seconds that certificates last where their renewal is awaited."""


async def _connected(plane: Plane) -> bool:
    return any(one["host"] == HOST and one["connected"] for one in (await plane.ask("host.list"))["hosts"])


async def _join(plane: Plane, token: str) -> str | None:
    """Run the join command on the host, whose agent goes on running; returns why it failed."""
    settings = plane.lab.settings
    server = f"{settings.management_address(await plane.leader())}:{ENROL_PORT}"
    pki = bootstrap.agent_directory(settings, HOST) / "pki"
    command = [script("odysseyctl"), "join", "--server", server, "--name", HOST, "--pki", str(pki)]
    try:
        await asyncio.to_thread(run, netns.inside(settings.netns(HOST), command), stdin=token)
    except LabError as error:
        return str(error)
    return None


async def _token(plane: Plane) -> str:
    return str((await plane.ctl("host", "join", HOST, "-o", "json")).json()["token"])


class ThrownOut(StateScenario):
    name = "state-13"
    title = "A revoked host is out at once and after a takeover, keeps serving, and joins again"

    async def play(self, plane: Plane, options: Options, note: Note) -> None:
        async def nodes() -> set[str]:
            return {one["node"] for one in await plane.nodes(None, "admitted") if one["host"] == HOST}

        async def turned_away() -> bool:
            return any("was revoked" in one["text"] for one in (await plane.ask("alarm.list"))["alarms"])

        before, unused = await nodes(), await _token(plane)
        revoked = (await plane.ctl("ca", "revoke", f"agent/{HOST}", "-o", "json")).json()
        lost = (await plane.ctl("events", "--topic", "peer.lost", "-o", "json")).json()
        took = plane.measured["secondsToEnd"] = datetime.fromisoformat(lost["time"]).timestamp() - revoked["time"]
        plane.check(took <= 1 and not await _connected(plane), f"its connection ended after {took:.1f} s, or never")
        await plane.kill(first := await plane.leader())
        note(f"{await plane.leader()} has taken over")
        await until(turned_away, SETTLE_TIMEOUT, lambda: f"the new leader to turn {HOST} away")
        plane.check(not await _connected(plane), "the new leader let it in")
        plane.check("was revoked" in str(await _join(plane, unused)), "a token from before was not refused")
        failed = await _join(plane, await _token(plane))
        plane.check(not failed, f"it could not join again: {failed}")
        plane.measured["secondsToReturn"] = await plane.settled()
        plane.check(before and before == await nodes(), f"it had the nodes {before}, and has {await nodes()}")
        await plane.restart(first)
        note((await plane.ctl("ca", "revoked")).out)


class KeyInToken(StateScenario):
    name = "state-17"
    title = "With the CA's key in a token hosts join, renew and are revoked, also after the card was pulled"

    def prepare(self, lab: Lab, options: Options) -> None:
        shutil.rmtree(ca := bootstrap.ca_directory(lab.settings))
        owners = {cert.parent: pki_files(cert.parent).identity() for cert in ca.parent.glob("*/cert.pem")}
        self.card = SoftHsm(ca.with_name("card"))
        with patch.dict(os.environ, self.card.environment, ODYSSEYCTL_CA=str(ca)):
            run([script("odysseyctl"), "ca", "init", "--cluster", lab.settings.cluster, "--key", self.card.uri()])
            run([script("odysseyctl"), "ca", "check"])
            for folder, who in owners.items():
                run([script("odysseyctl"), "ca", "issue", who.role, who.name, "--out", str(folder)])
        lab.daemons.environments |= dict.fromkeys(lab.settings.orchestrators, self.card.environment)
        configure(lab, {"odysseyd": {"certificate_life": LIFE}})

    async def play(self, plane: Plane, options: Options, note: Note) -> None:
        leader = plane.pid(await plane.leader())
        with self.card.pulled():
            await plane.ctl("ca", "revoke", f"agent/{HOST}")
            plane.check(not await _connected(plane), "it is connected although it was revoked")
            note(said := str(await _join(plane, token := await _token(plane))))
            plane.check("is not there" in said, f"a join without the card: {said}")
        with self.card.hung():
            joining, slowest = asyncio.create_task(_join(plane, token)), 0.0
            while not (await asyncio.wait([joining], timeout=0.2))[0]:
                begun = time.monotonic()
                await plane.ask("status")
                slowest = plane.measured["slowestStatusWhileHung"] = max(slowest, time.monotonic() - begun)
            plane.check(joining.result() and slowest < 2, f"a card that hangs held status up for {slowest:.1f} s")
        failed = await _join(plane, token)
        plane.check(not failed, f"the card is back, and the join failed: {failed}")
        files = pki_files(bootstrap.agent_directory(plane.lab.settings, HOST) / "pki")
        joined = files.certificate()

        async def renewed() -> bool:
            return files.certificate() != joined and await _connected(plane)

        await until(renewed, LIFE, lambda: f"{HOST} to renew its certificate")
        plane.check(leader == plane.pid(await plane.leader()), "the leader is another process")
        found = await asyncio.to_thread(_keys_of, files.ca, plane.lab.settings.directory)
        plane.check(not found, f"the CA's key lies in {found}")


def _keys_of(ca: Path, lab: Path) -> list[str]:
    """The files `*.key` of this machine that hold the key of a CA."""
    public = x509.load_pem_x509_certificate(ca.read_bytes()).public_key()

    def holds(name: str) -> bool:
        try:
            return load_pem_private_key(Path(name).read_bytes(), None).public_key() == public
        except (OSError, ValueError, TypeError):
            return False

    # Files come and go meanwhile, and then find ends with 1.
    names = run(["sh", "-c", "find / \"$0\" -xdev -type f -name '*.key' || true", str(lab)], timeout=600)
    return list(filter(holds, names.splitlines()))

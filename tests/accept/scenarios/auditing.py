# SPDX-License-Identifier: AGPL-3.0-or-later
"""The audit log, with a log server that hangs and somebody who writes to the database."""

from __future__ import annotations

import asyncio
import statistics
import time
from collections import Counter

from lab import bootstrap, netns
from lab.databases import PostgreSQL
from lab.demo.netns import inside
from lab.demo.world import ASK_TIMEOUT, until
from lab.settings import MANAGEMENT_ADDRESS
from odyssey.security.ca import CertificateAuthority
from odyssey.state.retention import INTERVAL
from rdmp.blocking import BlockingClient
from rdmp.endpoints import Endpoint
from rdmp.enrolment import pki_files
from tests.accept.plane import Plane, StateScenario, configure
from tests.accept.scenario import Note, Options
from tests.logserver import LogServer

PEOPLE = {"alice": "h1", "bob": "h2", "carol": "h3"}
"""Each cordons a host and opens it again: a decision that touches no container."""
CHANGES = 334
"""Of each; an even number leaves the host open."""
NOISE = 1.5
"""By this factor two runs may differ. Waiting for the log server would take seconds."""
PATIENCE = 60.0


class AuditLog(StateScenario):
    name = "state-18"
    title = "The audit log"

    async def play(self, plane: Plane, options: Options, note: Note) -> None:
        plane.may_forget = set((await plane.records()).committed())
        settings = plane.lab.settings
        ca = bootstrap.pki_directory(settings, "ca")
        for person in PEOPLE:
            CertificateAuthority.load(ca).issue("operator", person, bootstrap.pki_directory(settings, person))
        there = netns.inside(settings.netns("mgmt"), [])
        server = LogServer(settings.directory / "pki/syslog", ca / "ca.pem", MANAGEMENT_ADDRESS, there)
        try:
            audit = {"syslog": server.endpoint, "syslog_ca": str(server.ca)}
            configure(plane.lab, {"audit": audit, "limits": {"events_kept": 100}})
            for name in reversed(plane.orchestrators):
                await plane.restart(name)
            await plane.leader()
            await plane.settled()
            await _hang(plane, server)
            note("the log server has all records")
            await _outlive_events(plane)
            await plane.restart(await plane.leader())
            await plane.leader()
            await plane.ctl("audit", "verify", str(server.file), "--with-store")
            await _forge(plane)
        finally:
            server.kill()


async def _changes(plane: Plane, phase: str) -> list[float]:
    """Let all people work at once; returns the milliseconds of each change."""
    settings = plane.lab.settings
    leader = Endpoint.parse(f"tls:{settings.servers()[plane.orchestrators.index(await plane.leader())]}")

    def work(person: str) -> list[float]:
        client, times = BlockingClient(leader, pki_files(bootstrap.pki_directory(settings, person))), []
        inside(plane.lab.netns("mgmt"), client.connect)
        for number in range(CHANGES):
            system = {"Host": {"name": PEOPLE[person], "use": "open" if number % 2 else "cordoned"}}
            call = {"SYSServiceID": "useHost", "id": f"{phase}-{person}-{number}", "data": [{"System": system}]}
            begun = time.monotonic()
            answer = client.call("service.call", call, timeout=ASK_TIMEOUT)
            times.append(1000 * (time.monotonic() - begun))
            plane.check(answer["state"] == "done" and answer["transactions"], f"{call['id']} changed nothing")
        client.close()
        return times

    times = [one for own in await asyncio.gather(*(asyncio.to_thread(work, who) for who in PEOPLE)) for one in own]
    plane.measured[f"{phase}: median, slowest (ms)"] = round(statistics.median(times), 1), round(max(times), 1)
    return times


async def _hang(plane: Plane, server: LogServer) -> None:
    async def alarm() -> bool:
        return any(one["subject"] == "audit/syslog" for one in (await plane.ask("alarm.list"))["alarms"])

    async def whole() -> bool:
        return set(server.numbers()) >= set(range(1, log["records"] + 1)) and not await alarm()

    await _changes(plane, "warming")  # until the store keeps as many calls as it ever will
    before = await _changes(plane, "before")
    server.hang()
    hung = await _changes(plane, "hung")
    plane.check(statistics.median(hung) <= NOISE * statistics.median(before), "changes were slower than before")
    plane.check(max(hung) <= max(before) + 1000, "a change has waited")
    await until(alarm, PATIENCE, lambda: "an alarm about the log server")
    log = (await plane.ask("status"))["audit"]
    plane.measured["behind"] = log["syslog"]["behind"]
    plane.check(log["syslog"]["behind"] >= 2 * len(hung), f"status tells too little: {log}")
    server.kill()
    await asyncio.to_thread(server.start)
    await until(whole, PATIENCE, lambda: f"all {log['records']} records at the log server")
    plane.measured["records"] = log["records"]
    await _changes(plane, "after")  # tells the drift of the machine from an effect of the hang


async def _outlive_events(plane: Plane) -> None:
    async def trimmed() -> bool:
        events = await plane.ask("event.range", {"count": 1000})
        return bool(events["last"] - events["first"] < 200 < events["first"])

    await until(trimmed, 2 * INTERVAL, lambda: "events are trimmed")
    listed = await plane.ctl("audit", "ls", "--call", "hung-*", "--result", "done", "-n", "0", "-o", "json")
    counts = Counter(record["subject"] for record in listed.json()["records"])
    plane.check(counts == {f"operator/{person}": CHANGES for person in PEOPLE}, f"the log has {counts}")


async def _forge(plane: Plane) -> None:
    assert isinstance(plane.database, PostgreSQL)
    last = (await plane.ctl("audit", "verify", "-o", "json")).json()["last"]
    n = (await plane.ctl("audit", "ls", "--call", "hung-alice-7", "-o", "json")).json()["records"][0]["n"]
    for statement, named in (
        (f"UPDATE odyssey_audit SET record = replace(record, '/alice', '/alica') WHERE n = {n}", f"record {n} is not"),
        (f"DELETE FROM odyssey_audit WHERE n > {last - 50}", f"head {last} ("),
    ):
        await asyncio.to_thread(plane.database.sql, statement, bootstrap.DATABASE)
        told = await plane.ctl("audit", "verify", check=False)
        plane.check(told.code == 1 and named in told.out, f"after {statement}: {told.out}{told.err}")
    plane.measured["verify"] = told.out.splitlines()

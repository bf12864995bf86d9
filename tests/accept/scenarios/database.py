# SPDX-License-Identifier: AGPL-3.0-or-later
"""The database fails over, stays away or has no room, and no orchestrator restarts or takes over."""

from __future__ import annotations

import asyncio
import contextlib
import os
import signal
import time
from collections.abc import AsyncIterator, Mapping
from typing import Any

from lab import Lab
from lab.demo import web
from lab.demo.observe import WORKLOAD
from lab.demo.world import SETTLE_TIMEOUT, CtlResult, until
from lab.settings import LEASE
from lab.shell import run
from tests.accept.plane import Plane, StateScenario
from tests.accept.scenario import Note, Options
from tests.accept.scenarios.takeover import begun, ends_well

PROMOTION = 5.0
"""Seconds from the primary's end until the replica is promoted."""
ANSWER = 1.0
"""Seconds that `status` may take."""
AWAY_MINUTES = 10.0
AFTERMATH = 5 * LEASE
"""Seconds in which a needless takeover or replacement would show."""
APP_PORT = 8080
DISK = "256m"
NO_ROOM = "No space left on device"
CHANGES = 20
"""So many changes need more room than the pages have that PostgreSQL has begun."""


@contextlib.asynccontextmanager
async def steady(plane: Plane) -> AsyncIterator[None]:
    """Neither in this block nor for a while after it does an orchestrator restart or take over."""
    before = await plane.epoch(), [plane.lab.pid(name) for name in plane.orchestrators]
    yield
    await asyncio.sleep(AFTERMATH)
    after = await plane.epoch(), [plane.lab.pid(name) for name in plane.orchestrators]
    plane.check(after == before, f"epoch and processes were {before} and are {after}")


async def outage(plane: Plane) -> Mapping[str, Any] | None:
    """What `status` says of a store that is away; it has to say it at once."""
    since = time.monotonic()
    away: Mapping[str, Any] | None = (await plane.ask("status", {"alarms": True}))["store"]["away"]
    took = round(time.monotonic() - since, 3)
    plane.measured["slowest_status"] = max(took, plane.measured.get("slowest_status", 0))
    plane.check(took <= ANSWER, f"status took {took} s")
    return away


async def store_is(plane: Plane, *, away: bool) -> float:
    """Wait until `status` says so; returns the seconds."""
    since = time.monotonic()

    async def look() -> bool:
        return (await outage(plane) is not None) == away

    await until(look, SETTLE_TIMEOUT, lambda: f"status says that the store is {'away' if away else 'back'}")
    return round(time.monotonic() - since, 2)


async def change(plane: Plane, call: str, network: str, count: int) -> CtlResult:
    """Scale a network, however that ends."""
    return await plane.ctl("network", "scale", f"shop/{network}", str(count), "--id", call, check=False)


async def all_or_nothing(plane: Plane, result: CtlResult) -> None:
    """A `change` has ended well, or was refused and has left no trace."""
    call = result.arguments[-1]
    plane.measured[f"call {call}"] = result.reason() if result.code else "done"
    plane.check(not result.code or "nothing was done" in result.err, f"call {call}: {result.reason()}")
    known = await plane.knows(call)
    plane.check(known == (result.code == 0), f"call {call} ended with {result.code}; `call show` knows it: {known}")


class FailsOver(StateScenario):
    name = "state-3"
    title = "the database fails over under the same leader; a call ends well or has done nothing"

    async def play(self, plane: Plane, options: Options, note: Note) -> None:
        async with steady(plane):
            primary = await asyncio.to_thread(plane.database.primary)
            command = await begun(plane, "before", 5)
            await asyncio.to_thread(plane.database.kill, primary)
            calls = [asyncio.create_task(change(plane, "early", "lb", 2))]
            calls += await self.meanwhile(plane)
            await asyncio.to_thread(plane.database.promote)
            plane.measured["back_seconds"] = await store_is(plane, away=False)
            await ends_well(plane, command, 5)
            for result in await asyncio.gather(*calls):
                await all_or_nothing(plane, result)
            note("the old primary comes back as a replica")
            await asyncio.to_thread(plane.database.up)
            await store_is(plane, away=False)
            await plane.ctl("network", "scale", "shop/app", "3")

    async def meanwhile(self, plane: Plane) -> list[asyncio.Task[CtlResult]]:
        """What happens while there is no primary; returns the calls that it made."""
        killed = time.monotonic()
        await store_is(plane, away=True)
        late = asyncio.create_task(change(plane, "late", "lb", 2))
        said = (await plane.ctl("status", check=False)).out
        plane.check("away since" in said, f"status does not say since when the store is away: {said}")
        await asyncio.sleep(killed + PROMOTION - time.monotonic())
        return [late]


class MongoDBElects(FailsOver):
    name = "state-mongodb-3"
    store = "mongodb"

    async def meanwhile(self, plane: Plane) -> list[asyncio.Task[CtlResult]]:
        await outage(plane)  # the election may be over before the store counts as away
        return []


class LongAway(StateScenario):
    name = "state-4"
    title = "the database is away for ten minutes, while a workload, a cable and an agent fail"

    async def play(self, plane: Plane, options: Options, note: Note) -> None:
        nodes, lab = await plane.nodes(), plane.lab
        victim, host = (await plane.nodes("app", "admitted"))[0], (await plane.nodes("lb"))[0]["host"]
        async with steady(plane):
            await asyncio.to_thread(plane.database.down)
            end = time.monotonic() + 60 * min(AWAY_MINUTES, options.minutes)
            await store_is(plane, away=True)
            await self._kill_workload(plane, victim["node"])
            note(f"{victim['node']} was killed and is back; the first cable of {host} is pulled")
            await asyncio.to_thread(lab.pull_cable, host, 0)
            await asyncio.sleep(LEASE)
            await plane.stop(f"agent-{victim['host']}")
            await plane.start(f"agent-{victim['host']}")
            await asyncio.to_thread(lab.daemons.wait_connected)
            refused = await change(plane, "meanwhile", "app", 3)
            while time.monotonic() < end:
                plane.check(await outage(plane), "status does not say that the store is away")
                await asyncio.sleep(LEASE)
            await asyncio.to_thread(plane.database.up)
            plane.measured["back_seconds"] = await store_is(plane, away=False)
        await asyncio.to_thread(lab.plug_cable, host, 0)
        await all_or_nothing(plane, refused)
        plane.check(await plane.nodes() == nodes, "nodes were replaced or changed")
        await plane.ctl("network", "scale", "shop/app", "3")

    async def _kill_workload(self, plane: Plane, node: str) -> None:
        """The shop's balancer tries no request twice, so those for this node fail until it is back."""
        found = await plane.containers(inspect=True)
        station = next(one for one in await plane.stations() if one.name == node)
        killed = time.time()
        os.kill(next(one.pid for one in found if (one.node, one.role) == (node, WORKLOAD)), signal.SIGKILL)

        async def answers() -> bool:
            with contextlib.suppress(web.WebError):
                await web.get(station.namespace, "127.0.0.1", APP_PORT, "/healthz", timeout=ANSWER)
                return True
            return False

        await until(answers, SETTLE_TIMEOUT, lambda: f"{node} is back")
        plane.measured["node_back_seconds"] = round(time.time() - killed, 2)
        plane.may_restart.add(node)
        plane.may_lose.append((killed, time.time()))


class DiskFull(StateScenario):
    name = "state-19"
    title = "the disk of the database is full: changes are refused with its reason, and work again with room"

    def prepare(self, lab: Lab, options: Options) -> None:
        assert lab.database is not None
        disk = lab.database.data(0).parent
        disk.mkdir(parents=True)
        run(["mount", "-t", "tmpfs", "-o", f"size={DISK}", "tmpfs", str(disk)])

    async def play(self, plane: Plane, options: Options, note: Note) -> None:
        filler = plane.database.data(0).with_name("filler")
        async with steady(plane):
            room = os.statvfs(filler.parent)
            run(["fallocate", "--length", str(room.f_bavail * room.f_frsize), str(filler)])
            last = await self._use_up(plane)
            note("the database has no room")
            refused = []
            for turn in range(3):  # signs of life are small, and may still fit
                refused.append(result := await change(plane, f"full-{turn}", "lb", 2))
                plane.check(result.code and NO_ROOM in result.err, f"not refused with the reason: {result.reason()}")
                for question in (("node", "ls"), ("tx", "ls"), ("platform", "show", "shop")):
                    await plane.ctl(*question)
                await asyncio.sleep(LEASE)
            filler.unlink()
            await asyncio.to_thread(plane.database.up)  # a replica ends when it has no room
            plane.measured["back_seconds"] = await store_is(plane, away=False)
            result = await last
            plane.measured["the call that met it"] = result.reason() if result.code else "done"
            plane.check(not result.code, f"the call that met it: {result.reason()}")
            await plane.ctl("network", "scale", "shop/app", "5")
            for result in refused:
                await all_or_nothing(plane, result)

    async def _use_up(self, plane: Plane) -> asyncio.Task[CtlResult]:
        """Make changes until one meets the full disk, and return it: it has failed, or waits for room."""
        for turn in range(CHANGES):
            call = asyncio.create_task(change(plane, f"filling-{turn}", "app", 3 + turn % 2))
            while not call.done() and await outage(plane) is None:
                await asyncio.wait([call], timeout=ANSWER)
            if not call.done() or call.result().code:
                break
        return call

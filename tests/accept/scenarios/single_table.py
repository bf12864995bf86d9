# SPDX-License-Identifier: AGPL-3.0-or-later
"""The shop behind switches with one table: Open vSwitch with the entries of a Nexus and of an Allied Telesis."""

from __future__ import annotations

import asyncio
import tempfile
import time
from collections.abc import Awaitable, Callable
from functools import partial
from pathlib import Path
from typing import Any

from lab import Lab, netns
from lab.demo import policy, web
from lab.demo.load import Load
from lab.demo.world import World, until
from lab.shell import run
from lab.topology import MAIL_SERVER
from tests.accept import tagging
from tests.accept.faults import MOVE, REPAIR, REROUTE, CablePulled, Fault, HostOff, SwitchOff
from tests.accept.scenario import Note, Options, Report, Scenario
from tests.accept.shop import URL, Shop, document

RATE = 20.0  # requests a second, each on a new connection
DATABASE = "172.16.30.1"
WELL = 180.0  # s until no alarm is left


class SingleTable(Scenario):
    """See the text at the top of this file."""

    name = "single-table-1"
    title = "behind switches with one table the shop starts, scales, is updated, and loses a cable, a switch and a host"
    profiles = ("nexus9000", "alliedtelesis")

    def prepare(self, lab: Lab, options: Options) -> None:
        tagging.tag(lab)

    async def run(self, lab: Lab, options: Options, note: Note) -> Report:
        measured: dict[str, Any] = {}
        with tempfile.TemporaryDirectory(prefix="accept-") as folder:
            shop = Shop(lab, Path(folder))
            await tagging.apply(shop.world, self.profiles, Path(folder))
            await shop.apply(document(db={"service": {"address": DATABASE}}))
            await _check_paths(shop)
            for name, (step, seconds) in (await _steps(shop)).items():
                async with Load(lab.netns("edge"), [URL], rate=RATE) as load:
                    await load.reaches("start", 10)
                    begun = time.monotonic()
                    await step()
                    await well(shop.world)
                    counts = await load.finish()
                measured[name] = {"sent": counts.sent, "lost": counts.failed, "s": round(time.monotonic() - begun)}
                shop.check(counts.failed <= seconds * RATE, f"{name} lost {counts.failed}: {counts.failures[:3]}")
                note(f"{name}: {measured[name]}")
            await _check_paths(shop)
            return Report(measured, tuple(shop.violations))


class Mixed(SingleTable):
    """Each host hangs on both kinds."""

    name = "single-table-2"
    title = "the same with one such switch beside an Open vSwitch"
    profiles = ("alliedtelesis", "openvswitch")


async def _steps(shop: Shop) -> dict[str, tuple[Callable[[], Awaitable[object]], float]]:
    """What is done in turn, each with the seconds for which it may lose requests."""
    lab, ctl = shop.lab, shop.world.ctl
    home = (await shop.serving())["db"][0]["host"]
    other = next(host for host in lab.settings.hosts if host != home)
    return {
        "scale up": (partial(ctl, "network", "scale", "shop/app", "6"), 0),
        "scale down": (partial(ctl, "network", "scale", "shop/app", "3"), 0),
        "update behind the balancers": (partial(ctl, "rollout", "restart", "shop/app"), 0),
        "update of the balancers": (partial(ctl, "rollout", "restart", "shop/lb"), MOVE),
        "command": (partial(ctl, "run", "--entrypoint", "python3", "shop/app", "--", "-c", _CONNECT), 0),
        "maintenance": (partial(_maintain, shop), 0),
        "cable": (partial(_suffer, shop, CablePulled(lab, home, 0), partial(_check_paths, shop)), REROUTE),
        "switch": (partial(_suffer, shop, SwitchOff(lab, "sw2"), partial(asyncio.sleep, 10)), REROUTE),
        "host": (partial(_suffer, shop, HostOff(lab, other), partial(asyncio.sleep, 2 * REPAIR)), REPAIR),
    }


_CONNECT = "import socket; socket.create_connection(('db.shop', 5432), 5)"


async def _maintain(shop: Shop) -> None:
    for state in ("on", "off"):
        await shop.world.ctl("switch", "maintenance", "sw2", state)


async def _suffer(shop: Shop, fault: Fault, meanwhile: Callable[[], Awaitable[object]]) -> None:
    await asyncio.to_thread(fault.strike)
    await asyncio.sleep(REROUTE)
    await meanwhile()
    await asyncio.to_thread(fault.heal)
    await asyncio.to_thread(tagging.tag, shop.lab)


async def well(world: World) -> None:
    """Wait until no alarm and no transaction is left. Raises WorldError."""
    alarms: list[str] = []

    async def look() -> bool:
        await asyncio.sleep(1)
        alarms[:] = [one["text"] for one in (await world.ask("status", {"alarms": True}))["alarms"]]
        return not alarms

    await until(look, WELL, lambda: f"alarms stay: {alarms}")
    await world.settled()


async def _check_paths(shop: Shop) -> None:
    """What is declared is open, also for a standby node and from beyond the border's router, and nothing else."""
    stations, rules = await shop.world.stations(), shop.world.rules
    shop.violations += (await policy.connect_declared(stations, rules))[0]
    shop.violations += map(str, (await policy.connect_undeclared(stations, rules))[1])
    standby = next(station for station in stations if not station.admitted)
    try:
        (await web.connect(standby.namespace, DATABASE, 5432, policy.ALLOWED_TIMEOUT)).close()
    except OSError as error:
        shop.violations.append(f"the standby node does not reach the service address of its database: {error!r}")
    curl = ["curl", "--fail", "--max-time", "5", "--noproxy", "*", "--interface", MAIL_SERVER, URL]
    await asyncio.to_thread(run, netns.inside(shop.lab.settings.netns("edge"), curl))

# SPDX-License-Identifier: AGPL-3.0-or-later
"""A filter at one NIC of a host drops IP and lets LLDP pass, for longer than two trials of its port."""

from __future__ import annotations

import asyncio
import json
import tempfile
import time
from pathlib import Path

from lab import Lab
from lab.demo.load import Load
from lab.demo.world import World, until
from tests.accept.faults import NicFiltered
from tests.accept.scenario import Note, Options, Report, Scenario
from tests.e2e.cases.images import load_images
from tests.e2e.cases.platforms import network, platform, ports

SERVICE, LASTS = "172.16.80.1", 50
RETURN = 120  # s until the third trial has found the NIC sound
DOCUMENT = platform("filtered", web=network(
    80, scale={"min": 3, "max": 3}, service={"address": SERVICE}, exposedTo={"edge": ports(8080)},
))  # fmt: skip


class Filtered(Scenario):
    """See the text at the top of this file."""

    name = "filtered"
    title = "the traffic of a NIC that drops IP changes over to the other one, and status names the filter"

    async def run(self, lab: Lab, options: Options, note: Note) -> Report:
        world, fault = World(lab, DOCUMENT), NicFiltered(lab, lab.settings.hosts[-1], 0)
        with tempfile.TemporaryDirectory(prefix="accept-") as folder:
            await asyncio.to_thread(load_images, lab, Path(folder))
            await world.settled()
            (file := Path(folder, "platform.json")).write_text(json.dumps(DOCUMENT), encoding="utf-8")
            await world.ctl("platform", "apply", str(file))

        async def alarms() -> list[str]:
            return [one["text"] for one in (await world.ask("status", {"alarms": True}))["alarms"]]

        async def is_well() -> bool:
            return not await alarms()

        async with Load(lab.netns("edge"), [f"http://{SERVICE}:8080/"], rate=20, timeout=1) as load:
            struck = time.time()
            await asyncio.to_thread(fault.strike)
            await asyncio.sleep(LASTS)
            told = await alarms()
            await asyncio.to_thread(fault.heal)
            await until(is_well, RETURN, lambda: "an alarm stays after the filter has gone")
            await asyncio.sleep(5)
            sent = (await load.finish()).sent
        last = max((one.begun - struck for one in load.lost), default=0.0)
        violations = [f"a request was lost {last:.1f} s after the filter came"] if last > fault.hidden else []
        violations += [] if len(told) == 1 and "IP packets do not" in told[0] else [f"status told: {told}"]
        violations += [] if load.lost else [f"{fault.name} carried nothing"]
        return Report({"sent": sent, "lost": len(load.lost), "last lost after": round(last, 1)}, tuple(violations))

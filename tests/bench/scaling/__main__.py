# SPDX-License-Identifier: AGPL-3.0-or-later
"""``python -m tests.bench.scaling [--report FILE] [--quick]``: Odyssey, then Swarm, on one lab; print and write."""

from __future__ import annotations

import argparse
import asyncio
import datetime
import json
import os
import sys
import tempfile
import time
from dataclasses import asdict
from pathlib import Path

from lab import Lab, LabError
from lab.demo.load import LoadError
from lab.demo.only import only_user
from lab.demo.world import WorldError
from lab.settings import Settings
from rdmp.rpc import RpcError
from tests.accept import shop
from tests.accept.scaling import CPUS, PORT, SCALE, SERVICE, Balanced, document, manual, sleeping
from tests.bench.measure import docker_run, processor
from tests.bench.rdmp.support import load, say
from tests.bench.scaling import admission, many, report
from tests.bench.scaling.ours import STANDBY, Odyssey, balanced_platform, shop_platform
from tests.bench.scaling.report import Result, Sizes
from tests.bench.scaling.subjects import TARGET, Shape, Subject, added, breach, step
from tests.bench.scaling.swarm import HEALTH, Polled, Tasks
from tests.bench.update.swarm import hand_over

QUICK = Sizes(admissions=2, wakes=2, turns=1, many=6, many_turns=1, shape=Shape(high=10, after=8, down_after=5))
PERIODS = (1, 15)  # s between two looks of Swarm's script


async def _admissions(balanced: Balanced, found: Result) -> None:
    world, sizes = balanced.world, found.sizes
    say("admissions")
    await balanced.apply(manual(standby=1))
    idle = await admission.measure(world, sizes.admissions)
    async with balanced.load(TARGET):
        loaded = await admission.measure(world, sizes.admissions // 2)
    if balanced.violations:
        raise WorldError(f"while nodes were admitted and withdrawn: {'; '.join(balanced.violations)}")
    for name, admissions in (("idle", idle), ("under load", loaded)):
        found.hops[name] = admission.summary(admissions)
        found.call[f"Odyssey, standby node, {name}"] = [hops[admission.ANSWERED] for hops in admissions]
    await balanced.apply(document(scale=SCALE | {"standby": 1}, thresholds=[admission.THRESHOLD]))
    decided = await admission.measure_threshold(world, sizes.admissions // 2)
    found.hops["threshold"] = admission.summary(decided)
    found.event["Odyssey, standby node, idle"] = [hops[admission.ANSWERED] for hops in decided]
    await world.settled()
    node = (await world.nodes("web"))[0]
    like = world, node["host"], node["image"], node["node"]
    bare = [await asyncio.to_thread(docker_run, *like) for _ in range(sizes.turns)]
    found.call["`docker run`, no network or limit, until it listens"] = [one.listening for one in bare]
    say("from zero")
    for name, standby, turns in (("standby node", 1, sizes.wakes), ("no standby node", 0, sizes.turns)):
        await balanced.apply(sleeping(idle=1, standby=standby))
        found.zero[f"Odyssey, {name}"] = [await balanced.wake() for _ in range(turns)]


async def _breaches(subject: Subject, turns: int) -> list[float]:
    return [await breach(subject, (turn + 0.5) / turns) for turn in range(turns)]


async def _odyssey(lab: Lab, found: Result) -> None:
    balanced, sizes = Balanced(lab), found.sizes
    await balanced.world.settled()
    await _admissions(balanced, found)
    say("without standby nodes")
    await balanced.apply(platform := balanced_platform(sizes.shape, standby=0))
    subject = Odyssey(lab, platform, "web", f"{SERVICE}:{PORT}")
    found.call["Odyssey, no standby node"] = [await added(subject) for _ in range(sizes.turns)]
    found.breach["Odyssey, no standby node"] = await _breaches(subject, sizes.turns)
    found.steps["Odyssey, no standby node"] = await step(subject, sizes.shape)
    say("with standby nodes")
    await balanced.apply(balanced_platform(sizes.shape))
    found.breach["Odyssey, standby node"] = await _breaches(subject, sizes.turns)
    found.steps[f"Odyssey, {STANDBY} standby"] = await step(subject, sizes.shape)
    await balanced.world.ctl("platform", "rm", "balanced", "--yes")
    say("the shop")
    await balanced.apply(platform := shop_platform(sizes.shape))
    subject = Odyssey(lab, platform, "app", shop.SERVICE)
    found.steps[f"Odyssey, shop, {STANDBY} standby"] = await step(subject, sizes.shape)
    await balanced.world.ctl("platform", "rm", "shop", "--yes")
    say("many at once")
    turns = await many.measure(lab, sizes.many, sizes.many_turns)
    found.many.update({report.BARE: [one.bare for one in turns], "Odyssey": [one.nodes for one in turns]})
    found.many["`docker run`, only until the commands return"] = [one.returned for one in turns]


async def _swarm(lab: Lab, tasks: Tasks, found: Result) -> None:
    sizes = found.sizes
    await asyncio.to_thread(tasks.create, 1, CPUS, healthcheck=HEALTH)
    for period in PERIODS:
        say(name := f"Swarm, polled every {period} s")
        subject = Polled(lab, tasks, period, sizes.shape.down_after)
        found.breach[name] = await _breaches(subject, sizes.turns)
        found.steps[name] = await step(subject, sizes.shape)
    found.call["Swarm, `service scale`"] = [await added(subject) for _ in range(sizes.turns)]
    say("Swarm, many at once")
    found.many["Swarm"] = [await tasks.at_once(sizes.many) for _ in range(sizes.many_turns)]


def measure(settings: Settings, sizes: Sizes) -> Result:
    """Each finds a lab that is empty."""
    lab, day = Lab(settings), f"{datetime.datetime.now(datetime.UTC):%Y-%m-%d}"
    found = Result(day, f"{os.cpu_count()} cores, {processor()}; load {load():.1f} before", sizes)
    try:
        lab.down()
        lab.up()
        asyncio.run(_odyssey(lab, found))
        hand_over(lab)
        with tempfile.TemporaryDirectory(prefix="bench-") as folder:
            asyncio.run(_swarm(lab, Tasks(lab, Path(folder)), found))
        return found
    finally:
        lab.down(wipe=True)  # engines that were in a swarm do not start as ours


def main() -> int:
    """0 when done, whatever the numbers are; 255 if it could not be done."""
    parser = argparse.ArgumentParser(prog="tests.bench.scaling", description=__doc__)
    parser.add_argument("--report", type=Path, metavar="FILE", help="write the result as JSON")
    parser.add_argument("--quick", action="store_true", help="small sizes; docs/ is not written")
    options, settings, begun = parser.parse_args(), Settings.from_environment(), time.monotonic()
    try:
        with only_user(settings):
            result = measure(settings, QUICK if options.quick else Sizes())
    except (LabError, LoadError, WorldError, RpcError, OSError) as error:
        print(f"bench-scaling: {str(error) or repr(error)}", file=sys.stderr)
        return 255
    if options.report is not None:
        document = asdict(result) | {"quick": options.quick, "seconds": round(time.monotonic() - begun)}
        options.report.write_text(json.dumps(document, indent=1) + "\n", encoding="utf-8")
    if not options.quick:
        report.write(result)
    print(report.text(result))
    return 0


if __name__ == "__main__":
    sys.exit(main())

# SPDX-License-Identifier: AGPL-3.0-or-later
"""A network that scales by itself: at once, from zero, down the tree, and not against people."""

from __future__ import annotations

import asyncio
import json
import math
import statistics
import tempfile
import time
from collections.abc import Mapping
from contextlib import suppress
from typing import Any

from lab.demo import web
from lab.demo.world import World
from lab.topology import EDGE_PORT
from tests.accept.scaling import LIMIT, PORT, SCALE, WEB, Balanced, Scaling, document, manual, rate, sleeping
from tests.accept.scenario import Note
from tests.accept.shop import Document, holds, names
from tests.bench.scaling import admission

LOW, HIGH = 20, 250
"""Percent of one node."""
NEEDED, MOST = 5, SCALE["max"]
"""`HIGH` needs five nodes. Those that work off what has queued meanwhile may ask for a sixth."""
MINUTE = 60.0
REQUESTS = PROMOTIONS = 200
WAKES = 50
BORDER_VLAN = 300
RATIO = 0.5


async def events(world: World, *topics: str) -> list[Mapping[str, Any]]:
    """All events of some topics so far."""
    told = await world.ctl("events", "--from=1", *(f"--topic={topic}" for topic in topics), "-o", "json")
    return [json.loads(line) for line in told.out.splitlines()]


class Ready(Scaling):
    """Scenario 1."""

    name = "scaling-1"
    title = "standby nodes are closed while they rest, and answer every request once admitted"

    def platform(self) -> Document:
        return manual(standby=2)

    async def scale(self, balanced: Balanced, note: Note) -> Mapping[str, Any]:
        world, edge = balanced.world, balanced.lab.netns("edge")
        addresses = [node["address"] for node in await world.nodes("web", "standby")]
        balanced.check(len(addresses) == 2, f"the standby nodes are {addresses}")
        await asyncio.sleep(MINUTE)
        for address in addresses:
            with suppress(OSError), await web.connect(edge, address, PORT, 3):
                balanced.check(False, f"the border has connected to the standby node {address}")
        for node in (await world.ctl("node", "ls", "-o", "json")).json()["nodes"]:
            balanced.check(node["healthy"], f"{node['node']} is not healthy")
        await balanced.call(3)
        times = await asyncio.gather(*(balanced.get(address) for address in addresses * (REQUESTS // 2)))
        return {"answered": len(times), "slowest": max(times)}


class Unhindered(Scaling):
    """Scenario 3."""

    name = "scaling-3"
    title = "neither a drain nor another scale-up stands before an admission"

    def platform(self) -> Document:
        return manual(standby=2, count=2)

    async def scale(self, balanced: Balanced, note: Note) -> Mapping[str, Any]:
        highest = (await balanced.world.nodes("web", "admitted"))[-1]
        with await web.connect(balanced.lab.netns("edge"), highest["address"], PORT, LIMIT):
            down = asyncio.create_task(balanced.call(1))
            await balanced.reaches(1, LIMIT, phase="draining")
            await asyncio.sleep(1)
            beside = await balanced.call(2)
            balanced.check(beside <= 0.5, f"an admission beside a drain took {beside:.2f} s")
            draining = names(await balanced.world.nodes("web", "draining"))
            balanced.check(draining == {highest["node"]}, f"{highest['node']} should drain, and {draining} do")
            await down
        await balanced.rests(2)
        begun = time.monotonic()
        first = asyncio.create_task(balanced.call(3))
        await asyncio.sleep(0.1)
        await asyncio.gather(first, balanced.call(4))
        both = time.monotonic() - begun
        balanced.check(both <= 1, f"two admissions took {both:.2f} s")
        await balanced.reaches(4, 0)
        return {"besideDrain": beside, "both": both}


class Milliseconds(Scaling):
    """Scenario 4."""

    name = "scaling-4"
    title = "200 admissions idle and 200 under load: the first answer comes in milliseconds"

    def platform(self) -> Document:
        return manual(standby=1)

    async def scale(self, balanced: Balanced, note: Note) -> Mapping[str, Any]:
        idle = admission.summary(await admission.measure(balanced.world, PROMOTIONS))
        note(f"idle: {idle[admission.ANSWERED]}")
        async with balanced.load(60):
            loaded = admission.summary(await admission.measure(balanced.world, PROMOTIONS))
        for rank, most in (("p50", 0.025), ("p99", 0.06)):
            taken = idle[admission.ANSWERED][rank]
            balanced.check(taken <= most, f"{rank} is {1000 * taken:.1f} ms, promised {1000 * most:g}")
        return {"idle": idle, "loaded": loaded}


class ByItself(Scaling):
    """Scenario 5."""

    name = "scaling-5"
    title = "from 20 % of a node to 250 % and back: five nodes at once, fewer after a minute, no request lost"

    async def scale(self, balanced: Balanced, note: Note) -> Mapping[str, Any]:
        async with balanced.load(LOW) as load:
            balanced.check(await balanced.counts(5) == {1}, "it has grown without need")
            await load.phase("high", rate(HIGH))
            grown = await balanced.reaches(NEEDED, LIMIT, most=MOST)
            balanced.check(grown <= 5, f"{NEEDED} nodes were admitted after {grown:.1f} s")
            # Opened only now, so that they are to the nodes which will go.
            async with balanced.load(LOW / 2, keep=8) as kept:
                high = await balanced.counts(15)
                await load.phase("back", rate(LOW / 2))
                # The last value that asked for five nodes may be a little older than the end of the load.
                stayed = await balanced.reaches(1, LIMIT, most=NEEDED - 1)
                balanced.check(stayed >= MINUTE - 1, f"nodes went {stayed:.1f} s after the load")
                await balanced.rests(1)
                await asyncio.sleep(5)
        balanced.check(min(high) >= NEEDED, f"under load it had {high} nodes")
        balanced.check(len(kept.counts().servers) > 1, "no connection was kept to a node that went")
        return {"grown": grown, "most": max(high), "stayed": stayed, "sent": load.counts().sent + kept.counts().sent}


class Restart(Scaling):
    """Scenario 8."""

    name = "scaling-8"
    title = "odysseyd is killed under load: no node goes, and a hold stays"

    async def scale(self, balanced: Balanced, note: Note) -> Mapping[str, Any]:
        world, which = balanced.world, {"platform": "balanced", "network": "web"}
        async with balanced.load(HIGH) as load:
            await balanced.reaches(NEEDED, LIMIT, most=MOST)
            await self._restart(world)
            await asyncio.sleep(MINUTE + 10)
            await world.ctl("network", "scale", WEB, str(NEEDED), "--hold", "1h")
            before = (await world.ask("network.explain", which))["hold"]
            await self._restart(world)
            after = (await world.ask("network.explain", which))["hold"]
            balanced.check(bool(before) and after == before, f"the hold was {before} and is {after}")
            await balanced.reaches(NEEDED, 0)
        counts = [one["web"] for one in await admitted(world)]
        since = counts[counts.index(NEEDED) :]
        balanced.check(min(since) >= NEEDED, f"the admitted nodes were {counts}")
        return {"counts": counts, "sent": load.counts().sent}

    async def _restart(self, world: World) -> None:
        await world.kill("odysseyd")
        await world.start("odysseyd")
        await world.settled()


async def admitted(world: World) -> list[dict[str, int]]:
    """The numbers of admitted nodes by network, after each node that came or went so far."""
    nodes, found = {"web": set[str](), "db": set[str]()}, []
    for event in await events(world, "node.admitted", "node.withdrawn"):
        serving = nodes[event["data"]["network"]]
        (serving.add if event["topic"] == "node.admitted" else serving.discard)(event["data"]["node"])
        found.append({network: len(members) for network, members in nodes.items()})
    return found


class Applied(Scaling):
    """Scenario 9."""

    name = "scaling-9"
    title = "an apply leaves the count alone, and senseless thresholds are refused with their path"

    async def scale(self, balanced: Balanced, note: Note) -> Mapping[str, Any]:
        close = {"metric": "cpuPercent", "above": {"value": 60}, "below": {"value": 50}}
        wrong = (
            ("scale.count", document(scale=SCALE | {"count": 2})),
            ("thresholds[0]", document(thresholds=[close])),
            ("thresholds[0].above", document(thresholds=[close | {"above": {"value": 120}, "below": {"value": 20}}])),
        )
        async with balanced.load(HIGH):
            await balanced.reaches(NEEDED, LIMIT, most=MOST)
            await balanced.world.settled()
            same, refusals = await balanced.apply(self.platform()), []
            balanced.check("nothing to change" in same.out + same.err, f"the same file: {same.out}{same.err}")
            for path, wanted in wrong:
                result = await balanced.apply(wanted, check=False)
                lines = [line.strip() for line in result.err.splitlines() if "$." in line]
                right = result.code == 3 and len(lines) == 1 and f"$.networks.web.{path}" in lines[0]
                balanced.check(right, f"a wrong {path} ended with {result.code}: {result.err}")
                refusals += lines
            await balanced.reaches(NEEDED, 0, most=MOST)
        balanced.check(len(await events(balanced.world, "platform.changed")) == 1, "the platform was changed")
        return {"refusals": refusals}


class Held(Scaling):
    """Scenario 10."""

    name = "scaling-10"
    title = "a hold wins over the load, and ends by its time or by --auto"

    async def scale(self, balanced: Balanced, note: Note) -> Mapping[str, Any]:
        world = balanced.world
        async with balanced.load(HIGH) as load:
            await balanced.reaches(NEEDED, LIMIT, most=MOST)
            begun = time.monotonic()
            await world.ctl("network", "scale", WEB, "2", "--hold", "1m")
            waited = time.monotonic() - begun  # the minute may begin only when the call gets its locks
            # Still more than two nodes should have, but they can answer it: a minute of HIGH would queue without end.
            await load.phase("held", rate(160))
            shown = (await world.ctl("network", "show", WEB)).out
            balanced.check("until" in shown and "local:root" in shown, f"network show tells of no hold: {shown}")
            seen = await balanced.counts(begun + MINUTE - 1 - time.monotonic())
            balanced.check(seen == {2}, f"held at 2, it had {seen} nodes")
            await balanced.reaches(3, 10 + waited, most=MOST)
            held = time.monotonic() - begun
            await world.ctl("network", "scale", WEB, "2", "--hold", "forever")
            await balanced.rests(2)
            await world.ctl("network", "scale", WEB, "--auto")
            released = await balanced.reaches(3, 2, most=MOST)
        return {"held": held, "released": released}


class FromZero(Scaling):
    """Scenario 11."""

    name = "scaling-11"
    title = "50 first connections wake a network and are answered, and 50 through a tagged border"

    def platform(self) -> Document:
        return sleeping(idle=10)

    async def scale(self, balanced: Balanced, note: Note) -> Mapping[str, Any]:
        await balanced.wake()
        awake = await balanced.reaches(0, LIMIT)
        balanced.check(10 <= awake <= 15, f"with idle 10 it slept after {awake:.1f} s")
        balanced.check(await balanced.counts(10) == {0}, "it woke without a connection")
        await balanced.apply(sleeping(idle=1))  # only so that the turns are short
        untagged = await self._wakes(balanced, "untagged")
        await self._tag_border(balanced.world)
        return {"awake": awake, "untagged": untagged, "tagged": await self._wakes(balanced, "tagged")}

    async def _wakes(self, balanced: Balanced, border: str) -> dict[str, float]:
        times = [await balanced.wake() for _ in range(WAKES)]
        found = {"median": statistics.median(times), "slowest": max(times)}
        balanced.check(found["median"] < 0.1 and found["slowest"] < 1, f"{border}: answered after {found} s")
        return found

    async def _tag_border(self, world: World) -> None:
        """Put a bridge that tags between the client and its port: not every kernel has VLAN interfaces."""
        for command in (
            "del-port sw1 p-edge",
            "add-br outside -- set bridge outside datapath_type=netdev",
            f"add-port outside p-edge tag={BORDER_VLAN}",
            "add-port outside inward -- set interface inward type=patch options:peer=outward",
            f"add-port sw1 outward -- set interface outward type=patch options:peer=inward ofport_request={EDGE_PORT}",
        ):
            await asyncio.to_thread(world.lab.switches["sw1"].vsctl, *command.split())
        inventory = (await world.ctl("inventory", "show", "-o", "json")).json()
        inventory["fabric"]["borders"]["edge"]["vlan"] = BORDER_VLAN
        with tempfile.NamedTemporaryFile("w", prefix="inventory-", suffix=".json") as file:
            print(json.dumps(inventory), file=file, flush=True)
            await world.ctl("inventory", "apply", file.name)


class Tree(Scaling):
    """Scenario 17."""

    name = "scaling-17"
    title = "a database grows before its users, and they stop where it can grow no more"

    def platform(self) -> Document:
        found = document(scale={"min": 2, "max": 10})
        found["networks"]["web"]["dependsOn"]["db"]["ratio"] = RATIO
        found["networks"]["db"]["scale"] = {"min": 1, "max": 4}
        return found

    async def scale(self, balanced: Balanced, note: Note) -> Mapping[str, Any]:
        world = balanced.world

        async def explained() -> bool:
            told = (await world.ctl("explain", WEB)).out
            return "balanced/db" in told and "scale.max" in told

        await world.ctl("network", "scale", WEB, "6")
        await balanced.reaches(6, 0)
        await world.ctl("network", "scale", WEB, "--auto")
        await world.ctl("bus", "publish", "scaling.balanced.web", json.dumps({"atLeast": 10, "seconds": 600}))
        await balanced.rests(8)
        await holds(explained, 10, "explain does not name balanced/db and its scale.max")
        balanced.check(await balanced.counts(5) == {8}, "web has not stopped at the 8 nodes that 4 of db carry")
        counts = await admitted(world)
        for one in counts:
            balanced.check(one["db"] >= math.ceil(one["web"] * RATIO), f"admitted were {one}")
        return {"counts": [f"{one['web']} on {one['db']}" for one in counts]}

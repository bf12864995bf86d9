# SPDX-License-Identifier: AGPL-3.0-or-later
"""A platform that lives: updates without a lost request, and repair without a person."""

from __future__ import annotations

import asyncio
import os
import signal
import tempfile
import time
from abc import abstractmethod
from collections.abc import Mapping
from contextlib import suppress
from pathlib import Path
from typing import Any

from lab import Lab, netns, topology
from lab.demo.observe import WORKLOAD
from lab.demo.world import until
from lab.netns import End
from tests.accept.scenario import Note, Options, Report, Scenario
from tests.accept.shop import TIERS, Shop, Traffic, document, holds, names
from tests.e2e.cases.images import context

REQUESTS = 50_000
CANARY = {"canary": {"nodes": 1, "requests": 100, "errors": 0.01, "wait": 600}}


class Living(Scenario):
    """Base: the shop runs with all its nodes."""

    async def run(self, lab: Lab, options: Options, note: Note) -> Report:
        with tempfile.TemporaryDirectory(prefix="accept-") as folder:
            shop = Shop(lab, Path(folder))
            await shop.world.settled()
            await shop.apply(document())
            measured = await self.live(shop, options, note)
            await shop.world.settled()
            half_done = [f"half done: {text}" for text in await shop.world.half_done()]
            return Report(measured, (*shop.violations, *half_done))

    @abstractmethod
    async def live(self, shop: Shop, options: Options, note: Note) -> Mapping[str, Any]:
        """Carry the scenario out; returns what was measured."""


def nothing_lost(shop: Shop, traffic: Traffic) -> dict[str, Any]:
    """Check that no request failed."""
    shop.violations += traffic.faults()
    return {"sent": traffic.sent, "failed": traffic.failed, "serving": traffic.serving}


class Updates(Living):
    """Scenario 1."""

    name = "living-1"
    title = "50,000 requests while images, environment and resources change: none is lost"

    async def live(self, shop: Shop, options: Options, note: Note) -> Mapping[str, Any]:
        updates = 0
        async with shop.traffic() as traffic:
            while traffic_sent(traffic, time.monotonic()) < REQUESTS or updates < 4:
                updates += 1
                resources = {"cpus": 0.4 + 0.1 * (updates % 2), "memoryMiB": 128}
                fields = ({"environment": {"UPDATE": str(updates)}}, {"resources": resources})[updates % 2]
                network = "lb" if updates % 4 == 0 else "app"
                begun = time.monotonic()
                await shop.apply(document(**{network: fields}))
                note(f"update {updates} of {network} took {time.monotonic() - begun:.1f} s")
        for network, count in TIERS.items():
            least, most = traffic.serving[network]
            shop.check(network == "db" or least >= count, f"only {least} of {count} nodes of {network} served")
            shop.check(most <= count + 1, f"{most} nodes of {network} served, wanted {count}")
        revisions = (await shop.rollout("app"))["revisions"]
        shop.check(len(revisions) >= 3 and all(one["by"] and one["at"] for one in revisions[1:]), "no history")
        return {**nothing_lost(shop, traffic), "updates": updates}


def traffic_sent(traffic: Traffic, now: float) -> float:
    """How many requests were sent by now."""
    return (now - traffic.begun) * traffic.rate


class Broken(Living):
    """Scenario 2."""

    name = "living-2"
    title = "an image whose process ends at once: undone by itself, no old node touched"

    async def live(self, shop: Shop, options: Options, note: Note) -> Mapping[str, Any]:
        before = {node["node"]: node for node in (await shop.serving())["app"]}
        containers = await shop.containers("app")
        wanted = document(app={"environment": {"PORT": "none"}})
        async with shop.traffic() as traffic:
            result = await shop.apply(wanted, check=False)
        shop.check(result.code == 4, f"the command ended with {result.code}")
        shop.check("ValueError" in result.err, f"the last log lines are missing: {result.err[-500:]}")
        after = await shop.containers("app")
        shop.check(all(after.get(name) == containers[name] for name in before), "an old node was made anew")
        revisions = (await shop.rollout("app"))["revisions"]
        shop.check(revisions[-1]["outcome"] == "bad", f"the revision is {revisions[-1]['outcome']}")
        again = await shop.apply(wanted, check=False)
        shop.check(again.code == 3 and "--again" in again.err, f"the same again ended with {again.code}: {again.err}")
        return nothing_lost(shop, traffic)


class BadAnswers(Living):
    """Scenario 3."""

    name = "living-3"
    title = "a healthy image that answers every fifth request with 500: its callers find it out"

    async def live(self, shop: Shop, options: Options, note: Note) -> Mapping[str, Any]:
        async with shop.traffic() as traffic:
            watching = asyncio.create_task(self._most_new(shop))
            result = await shop.apply(document(app={"environment": {"ERRORS": "0.2"}, "update": CANARY}), check=False)
            watching.cancel()
        shop.check(result.code == 4, f"the command ended with {result.code}")
        shop.check("of the new nodes" in result.err and "of the others" in result.err, result.err[-300:])
        shop.check(self.most == 1, f"{self.most} nodes of it served")
        share = traffic.failed / traffic.sent
        shop.check(share <= 0.05, f"{100 * share:.1f} % of all requests failed")
        return {"sent": traffic.sent, "failed": traffic.failed, "reason": result.reason()}

    async def _most_new(self, shop: Shop) -> None:
        self.most = 0
        while True:
            nodes = (await shop.serving())["app"]
            self.most = max(self.most, sum(node.get("revision", 1) > 1 for node in nodes))
            await asyncio.sleep(0.1)


class QuietCanary(Living):
    """Scenario 4."""

    name = "living-4"
    title = "a canary that nobody asks waits for a person"

    async def live(self, shop: Shop, options: Options, note: Note) -> Mapping[str, Any]:
        canary = {"canary": {**CANARY["canary"], "wait": 10}}
        result = await shop.apply(document(app={"environment": {"GOOD": "yes"}, "update": canary}), check=False)
        shop.check("0 of 100 requests, too few to judge" in result.err, result.err[-300:])
        shop.check((await shop.rollout("app"))["state"] == "paused", "it is not paused")
        async with shop.traffic() as traffic:
            await shop.world.ctl("rollout", "resume", "shop/app")
        shop.check((await shop.rollout("app"))["state"] == "done", "it did not complete")
        return nothing_lost(shop, traffic)


class FixForward(Living):
    """Scenario 5."""

    name = "living-5"
    title = "a good image takes the place of a bad one that is still being tried"

    async def live(self, shop: Shop, options: Options, note: Note) -> Mapping[str, Any]:
        measured = {}
        for network, hangs in (("app", {"environment": {"PORT": "9"}}), ("db", {"image": "shop-lb:1"})):
            bad = asyncio.create_task(shop.apply(document(**{network: hangs}), check=False))
            await asyncio.sleep(8)
            begun = time.monotonic()
            wanted = (await shop.rollout(network))["to"]
            good = asyncio.create_task(shop.apply(document(**{network: {"environment": {"GOOD": "yes"}}})))

            async def in_work(network: str = network, wanted: int = wanted) -> bool:
                rollout = await shop.rollout(network)
                return bool(rollout["to"] != wanted)

            await holds(in_work, 5, "the good image is not in work")
            measured[f"{network}: in work after"] = round(time.monotonic() - begun, 1)
            await good
            await bad
            measured[f"{network}: done after"] = round(time.monotonic() - begun, 1)
            rollout = await shop.rollout(network)
            shop.check(rollout["have"] >= TIERS[network], f"{network}: {rollout}")
        return measured


class Database(Living):
    """Scenario 7."""

    name = "living-7"
    title = "a database is updated in place, and its data outlives an image that does not start"

    async def live(self, shop: Shop, options: Options, note: Note) -> Mapping[str, Any]:
        async with shop.traffic(kept=False) as traffic:
            [before] = await shop.world.nodes("db")
            result = await shop.apply(document(db={"environment": {"UPDATED": "yes"}}))
            shop.check(result.code == 0, result.reason())
            [after] = await shop.world.nodes("db")
            same = ("node", "host", "address")
            shop.check(all(before[key] == after[key] for key in same), f"it was {before} and is {after}")
            result = await shop.apply(document(db={"image": "shop-lb:1"}), check=False)
            shop.check(result.code == 4, f"an image that does not start ended with {result.code}")
            [last] = await shop.world.nodes("db")
            shop.check(all(before[key] == last[key] for key in same), f"it was {before} and is {last}")
            await shop.whole(30)
            await asyncio.sleep(5)
        volumes = await shop.world.ctl("volume", "ls", "-o", "json")
        shop.check(volumes.out.count('"volume":') == 1, f"another volume was made: {volumes.out}")
        visits = await self._visits(shop)
        answered = sum(one.ok for one in traffic.counts)
        shop.check(visits >= answered, f"{visits} visits are stored, {answered} were acknowledged")
        return {"acknowledged": answered, "stored": visits, "failed while it was away": traffic.failed}

    async def _visits(self, shop: Shop) -> int:
        command = ["curl", "-s", "http://172.16.10.1/"]
        inside = netns.inside(shop.lab.settings.netns("edge"), command)
        process = await asyncio.create_subprocess_exec(*inside, stdout=asyncio.subprocess.PIPE)
        out, _ = await process.communicate()
        return int(out.decode().partition('"visits": ')[2].partition("}")[0])


class MovedTag(Living):
    """Scenario 8."""

    name = "living-8"
    title = "another image under the tag that runs: a repair keeps the old one, an apply brings the new one"

    async def live(self, shop: Shop, options: Options, note: Note) -> Mapping[str, Any]:
        before = {node["imageId"] for node in await shop.world.nodes("app")}
        await asyncio.to_thread(self._build, shop)
        [ill, *_] = sorted(names((await shop.serving())["app"]))
        for pid in await shop.processes(ill):
            os.kill(pid, signal.SIGSTOP)

        async def replaced() -> bool:
            nodes = names((await shop.serving())["app"])
            return ill not in nodes and len(nodes) == TIERS["app"]

        await holds(replaced, 60, f"{ill} was not replaced")
        found = {node["imageId"] for node in await shop.world.nodes("app")}
        shop.check(found == before, f"a repair brought {found}, and {before} ran")
        file = shop.folder / "platform.json"
        planned = await shop.world.ctl("platform", "plan", str(file), check=False)
        shop.check("another image has its name" in planned.out, f"the plan does not tell: {planned.out}")
        await shop.apply(document())
        after = {node["imageId"] for node in (await shop.serving())["app"]}
        shop.check(len(after) == 1 and after.isdisjoint(before), f"the apply brought {after}, and {before} ran")
        return {"before": sorted(before), "after": sorted(after)}

    def _build(self, shop: Shop) -> None:
        first = next(iter(shop.lab.engines.values())).api
        packed = shop.folder / "context.tar"
        packed.write_bytes(context({"Dockerfile": b"FROM shop-app:1\nLABEL built=again\n"}))
        first.build(packed, "shop-app:1", {})
        first.save(("shop-app:1",), shop.folder / "image.tar")
        shop.lab.load_image(shop.folder / "image.tar")


class PowerCut(Living):
    """Scenarios 9 and 10."""

    name = "living-9"
    title = "a host without power: others serve, and when it is back its old nodes go first"

    async def live(self, shop: Shop, options: Options, note: Note) -> Mapping[str, Any]:
        [data] = await shop.world.nodes("db")
        host = next(name for name in shop.lab.settings.hosts if name != data["host"])
        old = names(node for node in await shop.world.nodes() if node["host"] == host)
        async with shop.traffic(kept=False) as traffic:
            cut = time.time()
            await asyncio.to_thread(shop.lab.poweroff, host)
            await asyncio.sleep(0.2)  # the first look is at what still stands in the state
            await holds(lambda: self._away(shop, host), 20, "its nodes are still in use")
            fenced = time.time() - cut
            whole = await shop.whole(60) + fenced
            await asyncio.sleep(8)
        shop.check(traffic.lost_until < cut + 5, f"a request failed {traffic.lost_until - cut:.1f} s after the cut")
        explained = await shop.world.ctl("explain", sorted(old)[0])
        shop.check("agent is silent" in explained.out and "no carrier" in explained.out, explained.out)
        flows = [flow for flow in await shop.world.flows() if any(name in str(flow) for name in old)]
        shop.check(not flows, f"{len(flows)} entries are left of {old}")
        await asyncio.to_thread(shop.lab.up)
        await shop.world.settled()
        await holds(lambda: self._clean(shop, old), 60, "old containers are left")
        await shop.whole(60)
        return {"fenced after": round(fenced, 1), "all serve after": round(whole, 1), "failed": traffic.failed}

    async def _away(self, shop: Shop, host: str) -> bool:
        return all(node["host"] != host for node in await shop.world.nodes())

    async def _clean(self, shop: Shop, old: set[str]) -> bool:
        places = {node["node"]: node["host"] for node in await shop.world.nodes()}
        containers = await shop.world.containers()
        twins = [one for one in containers if one.node in places and places[one.node] != one.host]
        shop.check(not twins, f"two nodes of one name: {twins}")
        return not any(one.node in old and one.node not in places for one in containers)


class ManagementCut(Living):
    """Scenario 11."""

    name = "living-11"
    title = "only the management network is cut: nothing moves, nothing is lost"

    async def live(self, shop: Shop, options: Options, note: Note) -> Mapping[str, Any]:
        seconds = min(180.0, 60 * options.minutes)
        before = await self._started(shop)
        async with shop.traffic() as traffic:
            for hosts in (shop.lab.settings.hosts[1:2], shop.lab.settings.hosts):
                await self._cut(shop, hosts, up=False)
                await asyncio.sleep(seconds)
                listed = (await shop.world.ctl("host", "ls")).out
                shop.check("unmanaged" in listed, f"host ls says nothing of {hosts}: {listed}")
                if len(hosts) > 1:
                    alarms = (await shop.world.ctl("status")).out
                    shop.check("no node is moved" in " ".join(alarms.split()), f"it is not frozen: {alarms[:500]}")
                await self._cut(shop, hosts, up=True)
                await shop.world.settled()
        shop.check(await self._started(shop) == before, "a container was started, stopped or restarted")
        return nothing_lost(shop, traffic)

    async def _cut(self, shop: Shop, hosts: tuple[str, ...], *, up: bool) -> None:
        for host in hosts:
            end = End(shop.lab.settings.netns(host), topology.MANAGEMENT_NIC)
            await asyncio.to_thread(netns.set_link, end, up=up)

    async def _started(self, shop: Shop) -> dict[str, str]:
        return {one.id: one.started for one in await shop.world.containers(inspect=True)}


class Flapping(Living):
    """Scenario 13."""

    name = "living-13"
    title = "a node whose process is killed again and again, and each that takes its place"

    async def live(self, shop: Shop, options: Options, note: Note) -> Mapping[str, Any]:
        [first, *others] = sorted(names((await shop.serving())["app"]))
        standby = names(await shop.world.nodes("app", "standby"))
        well = await shop.containers("app")
        killing = asyncio.create_task(self._kill(shop, {*others, *standby}))
        begun = time.monotonic()

        async def held() -> bool:
            return "deciding resume" in str((await shop.rollout("app"))["waits"])

        await until(held, 900, lambda: "it is never held")
        measured = {"held after": round(time.monotonic() - begun)}
        killing.cancel()
        now = await shop.containers("app")
        shop.check(all(now.get(name) == well[name] for name in others), "another node was touched")
        shop.check(first not in now, f"{first} still counts as one that serves")
        await shop.world.ctl("deciding", "resume")
        await shop.whole(60)
        return measured

    async def _kill(self, shop: Shop, spared: set[str]) -> None:
        while True:
            for container in await shop.world.containers(inspect=True):
                ours = container.role == WORKLOAD and container.node.startswith("shop-app-")
                if ours and container.pid and container.node not in spared:
                    with suppress(ProcessLookupError):
                        os.kill(container.pid, signal.SIGKILL)
            await asyncio.sleep(5)


class Hanging(Living):
    """Scenario 14."""

    name = "living-14"
    title = "a node that hangs: nothing goes to it any more, and another one serves"

    async def live(self, shop: Shop, options: Options, note: Note) -> Mapping[str, Any]:
        ill = sorted(names((await shop.serving())["app"]))[0]
        async with shop.traffic(kept=False) as traffic:
            begun = time.time()
            for pid in await shop.processes(ill):
                os.kill(pid, signal.SIGSTOP)

            async def gone() -> bool:
                return ill not in names((await shop.serving())["app"])

            await holds(gone, 15, f"{ill} still serves")
            after = time.time() - begun
            await shop.whole(30)
            await asyncio.sleep(5)
        shop.check(traffic.lost_until < begun + 15, f"a request failed {traffic.lost_until - begun:.0f} s later")
        standby = await shop.containers("app")
        await asyncio.sleep(min(600, 60 * options.minutes))
        shop.check(await shop.containers("app") == standby, "a node that is well was replaced")
        return {"out of use after": round(after, 1), "failed": traffic.failed}


class Drain(Living):
    """Scenario 15."""

    name = "living-15"
    title = "a host is emptied under kept connections: none is lost, and its database stays"

    async def live(self, shop: Shop, options: Options, note: Note) -> Mapping[str, Any]:
        [data] = await shop.world.nodes("db")
        async with shop.traffic() as traffic:
            command = await shop.world.start_ctl("host", "drain", data["host"], "--reason", "new memory")

            async def begun() -> bool:
                return "draining" in (await shop.world.ctl("host", "ls")).out

            await holds(begun, 60, "the drain does not begin")
            command.send_signal(signal.SIGINT)
            _, told = await command.communicate()
            shop.check(f"{data['node']} stays" in told.decode(), f"db is not named: {told.decode()}")
            inventory = (await shop.world.ctl("inventory", "show", "-o", "json")).out
            (shop.folder / "inventory.json").write_text(inventory, encoding="utf-8")
            await shop.world.ctl("inventory", "apply", str(shop.folder / "inventory.json"))

            async def empty() -> bool:
                return names(one for one in await shop.world.nodes() if one["host"] == data["host"]) == {data["node"]}

            await holds(empty, 120, "nodes are left")
        least = {network: traffic.serving[network][0] for network in TIERS}
        shop.check(least == TIERS, f"only {least} served at one moment")
        measured = nothing_lost(shop, traffic)
        await shop.world.ctl("host", "uncordon", data["host"])
        return measured

# SPDX-License-Identifier: AGPL-3.0-or-later
"""Scaling as other systems meet it: publishers, Alertmanager and Prometheus."""

from __future__ import annotations

import asyncio
import json
import resource
import socket
import statistics
import sys
import time
from collections import Counter
from collections.abc import Mapping
from pathlib import Path
from typing import Any

from lab.bootstrap import ca_directory, pki_directory
from lab.daemons import ROOT, script
from lab.demo import netns
from lab.demo.world import until
from lab.settings import MANAGEMENT_ADDRESS, METRICS_PORTS, RDMP_PORT
from odyssey.security.ca import CertificateAuthority
from rdmp.client import Client
from rdmp.endpoints import Endpoint
from rdmp.enrolment import pki_files
from rdmp.frames import Decoder, encode
from tests.accept.scaling import CPUS, TARGET, WEB, Balanced, Scaling, document, rate
from tests.accept.scenario import Note
from tests.accept.shop import Document
from tests.monitoring import EXAMPLES, alertmanager, complaints, http, management, prometheus, run

TOPIC = "scaling.balanced.web"
DOWN_AFTER = 10
QUICK = {**TARGET, "downAfter": DOWN_AFTER}
ROLE = f'[roles.web]\nsubjects = ["publisher/web"]\nallow = [{{ services = ["publish:{TOPIC}"] }}]\n'
FRAME_BYTES = 65536


def _publisher(balanced: Balanced) -> Path:
    folder = pki_directory(balanced.lab.settings, "web")
    CertificateAuthority.load(ca_directory(balanced.lab.settings)).issue("publisher", "web", folder)
    return folder


def _at_least(nodes: object, seconds: float) -> str:
    return json.dumps({"atLeast": nodes, "seconds": seconds})


async def _events(balanced: Balanced, topic: str) -> int:
    told = await balanced.world.ctl("events", "--from", "1", "--topic", topic, "-o", "json")
    return len(told.out.splitlines())


class Blind(Scaling):
    name = "scaling-7"
    title = "without the values of one host nothing shrinks, Prometheus tells it, and it still grows"

    async def scale(self, balanced: Balanced, note: Note) -> Mapping[str, Any]:
        world, check = balanced.world, balanced.check
        async with prometheus(balanced.lab) as server, balanced.load(10) as load:
            await world.ctl("bus", "publish", TOPIC, _at_least(2, 5))
            await balanced.reaches(2, 30)
            await balanced.reaches(2, 60, phase="standby")
            await world.settled()
            host = (await world.nodes("web", "admitted"))[-1]["host"]
            await world.stop(f"agent-{host}")
            note(f"the agent of {host} is stopped for three minutes")
            check((seen := await balanced.counts(180)) == {2}, f"while blind there were {seen} nodes")
            told = (await world.ctl("explain", WEB)).out
            check(f"agent of {host}" in told and " s old" in told, f"explain names no host or no age: {told}")
            firing = [one["metric"]["alertname"] for one in await server.query('ALERTS{alertstate="firing"}')]
            check("OdysseyScalingBlind" in firing, f"only these alerts fire: {firing}")
            await load.phase("high", rate(150))
            grown = await balanced.reaches(3, 30, most=6)
            await load.phase("low", rate(10))
            await asyncio.sleep(20)  # so that the minute is seen to count from the agent's return
            count = await balanced.count()
            await world.start(f"agent-{host}")
            shrunk = await balanced.reaches(1, 120, most=count - 1)
            check(shrunk >= 60, f"it shrank {shrunk:.0f} s after the agent came back")
        return {"alerts": firing, "secondsToGrow": grown, "secondsToShrink": shrunk}


class Limited(Scaling):
    name = "scaling-13"
    title = "a certificate scales one network and can do nothing else; stock jsocket does the same"

    def platform(self) -> Document:
        return document(thresholds=[QUICK])

    async def scale(self, balanced: Balanced, note: Note) -> Mapping[str, Any]:
        world, settings, event = balanced.world, balanced.lab.settings, _at_least(3, 20)
        await world.stop("odysseyd")
        config = settings.directory / "odysseyd" / "odysseyd.toml"
        config.write_text(config.read_text() + ROLE)
        await world.start("odysseyd")
        await world.settled()
        server = ("--server", f"{MANAGEMENT_ADDRESS}:{RDMP_PORT}", "--pki", _publisher(balanced))
        ctl = (*management(balanced.lab), script("odysseyctl"), *server)
        for words, expected in (
            (("bus", "publish", "scaling.shop.app", event), "no permission"),
            (("bus", "publish", "node.died"), "may not publish"),
            (("network", "scale", WEB, "3"), "no permission"),
            (("bus", "publish", TOPIC, '{"atLeast": "x"}'), "$.data.atLeast"),
            (("bus", "publish", "scaling.Shop", event), "$.topic"),
        ):
            code, said = await run(*ctl, *words)
            note(said.strip())
            balanced.check(code == 3 and expected in said, f"{words} ended with {code}: {said}")
        balanced.check(await _events(balanced, "scaling.>") == 0, "a refused event was stored")
        stock = (sys.executable, ROOT / "examples/rdmp/stock_jsocket.py", settings.unix_socket)
        measured = {}
        for name, command in (("certificate", (*ctl, "bus", "publish")), ("jsocket", stock)):
            code, said = await run(*command, TOPIC, event)
            balanced.check(code == 0, f"{name}: {said}")
            came = await balanced.reaches(3, 20)
            went = came + await balanced.reaches(1, 60, most=2)
            balanced.check(-2 < went - 20 - DOWN_AFTER < 10, f"{name}: the nodes went after {went:.0f} s")
            measured[name] = {"secondsToCome": came, "secondsToGo": went}
            await balanced.reaches(1, 30)
        return measured


class Alerted(Scaling):
    name = "scaling-14"
    title = "an alert of Debian's Alertmanager adds nodes by its threshold, however often it is repeated"

    def platform(self) -> Document:
        return document(thresholds=[QUICK, {"metric": "event.Late", "above": {"value": 0}, "upAfter": 25}])

    async def scale(self, balanced: Balanced, note: Note) -> Mapping[str, Any]:
        check, pki, inside = balanced.check, _publisher(balanced), management(balanced.lab)
        address = f"{MANAGEMENT_ADDRESS}:{METRICS_PORTS['odysseyd']}"
        labels = {"alertname": "Late", "platform": "balanced", "network": "web"}
        async with alertmanager(address, pki, inside) as server:
            await server.alert(labels, firing=True)
            seen, repeats = await balanced.counts(60), await _events(balanced, TOPIC)
            check(seen == {1, 2, 3} and repeats >= 8, f"{repeats} messages in 60 s led to {seen} nodes")
            await server.alert(labels, firing=False)
            went = await balanced.reaches(1, 90, most=2)
            check(went >= 59, f"nodes went {went:.0f} s after the alert; its threshold has a downAfter of 60")
            await balanced.reaches(1, 30)
        url, body = f"https://{address}/alerts", {"alerts": [{"status": "firing", "labels": labels}]}
        check((await http(url, body, None, inside))[0] == 0, "a POST without a certificate was answered")
        answers = await asyncio.gather(*(http(url, body, pki, inside) for _ in range(10)))
        check({status for status, _ in answers} == {200}, f"ten POSTs at once: {answers}")
        check((after := await balanced.counts(35)) == {1, 2}, f"ten POSTs at once led to {after} nodes")
        return {"messages": repeats, "nodes": max(seen), "secondsToGo": went}


class Flood(Scaling):
    name = "scaling-15"
    title = "10,000 scaling events a second harm nobody"
    CONNECTIONS, BATCH, TICKS, TICK = 4, 50, 500, 0.02
    """Each connection sends a batch at each tick: 10 s in all. odysseyd takes its time to answer."""

    async def scale(self, balanced: Balanced, note: Note) -> Mapping[str, Any]:
        world, check, pki = balanced.world, balanced.check, _publisher(balanced)
        calm = await self._scale_up(balanced, 2)
        await balanced.reaches(2, 60, phase="standby")
        await world.settled()
        before, lost, begun = self._memory(balanced), await _events(balanced, "peer.lost"), time.monotonic()
        used = self._processor(balanced)
        flood = asyncio.gather(*(self._flood(balanced, pki) for _ in range(self.CONNECTIONS)))
        await asyncio.sleep(5)
        took = await self._scale_up(balanced, 3)
        answers, seconds = sum(await flood, Counter[str]()), time.monotonic() - begun
        used = self._processor(balanced) - used
        check(took < 1 and await balanced.count() == 3, f"the scale-up took {took:.2f} s, {calm:.2f} s before")
        check(set(answers) <= {"stored", "overloaded", "too_many_calls"}, f"other answers: {answers}")
        check(answers.total() == self.CONNECTIONS * self.BATCH * self.TICKS, f"not all were answered: {answers}")
        check(await _events(balanced, "platform.changed") > 0, "the log has lost its history")
        check(await _events(balanced, "peer.lost") == lost, "a participant was lost")
        await world.settled()
        check((after := self._memory(balanced)) < before + 20, f"odysseyd grew from {before} to {after} MiB")
        return {
            "answers": answers, "seconds": seconds, "processorSeconds": used, "secondsToScaleUp": took,
            "secondsToScaleUpBefore": calm, "memoryMiB": [before, after],
        }  # fmt: skip

    async def _scale_up(self, balanced: Balanced, nodes: int) -> float:
        """Seconds from connecting until the switches have admitted a node for an event."""
        asked = time.monotonic()
        async with Client() as client:
            await client.connect(Endpoint("unix", path=str(balanced.lab.settings.unix_socket)))
            stages = await client.subscribe(["tx.stage"])
            await client.publish(TOPIC, {"atLeast": nodes, "seconds": 600})
            async with asyncio.timeout(30):
                await anext(event async for event in stages if event.data["stage"] == "admit")
        return time.monotonic() - asked

    def _processor(self, balanced: Balanced) -> float:
        """Of odysseyd's event loop, which is its first thread."""
        return int(Path(f"/proc/{balanced.world.pid('odysseyd')}/schedstat").read_text().split()[0]) / 1e9

    def _memory(self, balanced: Balanced) -> int:
        pages = Path(f"/proc/{balanced.world.pid('odysseyd')}/statm").read_text().split()[1]
        return int(pages) * resource.getpagesize() >> 20

    async def _flood(self, balanced: Balanced, pki: Path) -> Counter[str]:
        """Send by the clock, whatever is answered; returns the answers by their code."""
        address = MANAGEMENT_ADDRESS, RDMP_PORT
        raw = netns.inside(balanced.lab.netns("mgmt"), lambda: socket.create_connection(address))
        context, decoder, answers = pki_files(pki).client_context(), Decoder(FRAME_BYTES), Counter[str]()
        reader, writer = await asyncio.open_connection(sock=raw, ssl=context, server_hostname="")
        hello = {"type": "hello", "versions": [1, 1], "name": "web", "role": "publisher", "boot": "1", "epoch": 0}
        writer.write(encode(hello, FRAME_BYTES))
        event = {"type": "publish", "topic": TOPIC, "data": {"atLeast": 1, "seconds": 5}}
        batch = b"".join(encode({**event, "id": str(number)}, FRAME_BYTES) for number in range(self.BATCH))

        async def send(begun: float) -> None:
            for tick in range(self.TICKS):
                await asyncio.sleep(begun + tick * self.TICK - time.monotonic())
                writer.write(batch)

        sending = asyncio.create_task(send(time.monotonic()))
        while answers.total() < self.BATCH * self.TICKS and (data := await reader.read(FRAME_BYTES)):
            told = (one for one in decoder.feed(data) if one["type"] in ("reply", "error"))
            answers.update(one.get("error", one).get("code", "stored") for one in told)
        sending.cancel()
        writer.close()
        return answers


class Understood(Scaling):
    name = "scaling-19"
    title = "promtool accepts figures and rules, the dashboard has answers, and top agrees with docker stats"
    ROUNDS = 30

    async def scale(self, balanced: Balanced, note: Note) -> Mapping[str, Any]:
        check = balanced.check
        code, said = await run("promtool", "check", "rules", EXAMPLES / "alerts.yml")
        check(code == 0, said)
        async with prometheus(balanced.lab) as server:

            async def scraped() -> bool:
                return bool(await server.query("odyssey_network_nodes_wanted"))

            await until(scraped, 60, lambda: "Prometheus has nothing of odysseyd")
            async with balanced.load(90):
                await balanced.reaches(2, 30, most=6)
                check(not (empty := await server.unanswered()), f"no answer to {empty}")
                check(not (wrong := await complaints(balanced.lab)), f"promtool: {wrong}")
                ours, dockers = await self._percents(balanced)
        check(abs(ours - dockers) <= 0.1 * dockers, f"top tells {ours:.1f} %, docker stats {dockers:.1f} %")
        return {"cpuPercent": {"top": ours, "dockerStats": dockers}}

    async def _percents(self, balanced: Balanced) -> tuple[float, float]:
        """The mean CPU of one node by `top` and by `docker stats`, over the same time."""
        node, ours, dockers = (await balanced.world.nodes("web", "admitted"))[0], [], []
        stats = ("docker", "-H", f"unix://{balanced.lab.docker_socket(node['host'])}", "stats", "--no-stream")
        for _ in range(self.ROUNDS):
            asking = asyncio.create_task(run(*stats, "--format", "{{.CPUPerc}}", node["node"]))
            while not asking.done():
                told = (await balanced.world.ctl("top", "-o", "json")).json()["nodes"]
                ours += [one["metrics"]["cpuPercent"] for one in told if one["node"] == node["node"]]
            dockers.append(float(asking.result()[1].strip().removesuffix("%")) / CPUS)
        return statistics.mean(ours), statistics.mean(dockers)

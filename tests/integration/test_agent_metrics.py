# SPDX-License-Identifier: AGPL-3.0-or-later
"""The agent's process measures real containers, and reports over its real connection."""

from __future__ import annotations

import asyncio
import os
import re
import socket
import urllib.request
from collections.abc import AsyncIterator, Mapping
from pathlib import Path
from typing import Any

import pytest

import schemas
from tests.integration.agent_support import FABRIC_MAC, HOST, WIRE, DockerHost, inside, operation, run
from tests.integration.test_agent_daemon import ROOT, Site, adding
from tests.waiting import PATIENCE, until

pytest_plugins = ["tests.integration.agent_fixtures"]

NODE, ADDRESS, ADDRESS6 = "shop-app-1", "172.16.20.1", "fd00:20::1"
IDLE = {"acceptedPerSecond": 0, "inboundConnections": 0}


class Watch:
    """One call of `load`, and all that it said of the node."""

    def __init__(self, site: Site, *metrics: str) -> None:
        self.told: list[Any] = []
        params = {"watch": {"shop/app": dict.fromkeys(metrics, 0)}, "seconds": 3600}
        self.call = asyncio.create_task(site.hub.call("h1", "load", params, 3600, self._take))

    def _take(self, message: Mapping[str, Any]) -> None:
        schemas.check("agent-answers#/$defs/load", message)
        if NODE in message["nodes"]:
            self.told.append(message["nodes"][NODE])

    async def shows(self, wanted: Any) -> None:
        await until(lambda: self.told[-1:] == [wanted], evidence=lambda: (self.told, self.call))

    def most(self, metric: str) -> float:
        return max((float(one.get(metric, 0)) for one in self.told if one), default=0)


@pytest.fixture
async def site(host: DockerHost, tmp_path: Path) -> AsyncIterator[Site]:
    """An agent with the own source of the documentation."""
    code, settings = re.findall(r"```\w+\n(.*?)```", (ROOT / "docs/metrics.md").read_text(), re.DOTALL)
    (tmp_path / "acme").mkdir()
    (tmp_path / "acme/files.py").write_text(code)
    with inside(HOST):
        made = Site(tmp_path, host)
        await made.open()
        config = made.config().replace("[agent]", '[agent]\nmetrics_listen = "127.0.0.1:9465"')
        (tmp_path / "agent.toml").write_text(config + settings)
        made.authority.issue("agent", "h1", tmp_path / "pki")
        made.wrapper = ("env", f"PYTHONPATH={tmp_path}")
        await made.start()
        yield made
        await made.close()
    host.clear()
    host.unmount(tmp_path)
    assert "Traceback" not in (tmp_path / "agent.log").read_text()


def connect(address: str) -> socket.socket:
    """Open a connection from the far end of the first cable."""
    for command in (
        f"link set wire0 address {FABRIC_MAC}",
        "addr replace 172.16.20.200/24 dev wire0",
        "addr replace fd00:20::200/64 dev wire0 nodad",
        *(f"neigh replace {one} lladdr 02:00:ac:10:14:01 dev wire0" for one in (ADDRESS, ADDRESS6)),
    ):
        run("ip", "-n", WIRE, *command.split())
    with inside(WIRE):
        return socket.create_connection((address, 8080), PATIENCE)


def figure(name: str) -> float:
    with urllib.request.build_opener(urllib.request.ProxyHandler({})).open("http://127.0.0.1:9465/metrics") as answer:
        text = answer.read().decode()
    return float(text.split(f'odyssey_node_{name}{{network="app",node="{NODE}",platform="shop"}}')[1].split()[0])


async def test_only_connections_from_outside_count_and_each_of_them(site: Site, host: DockerHost) -> None:
    talking = f"""echo 'queue 7' >/tmp/metrics; httpd -p 8080; httpd -p {ADDRESS}:9100 -h /tmp
        for to in 127.0.0.1 127.0.0.2 ::1 {ADDRESS} {ADDRESS6}; do sleep 999 | nc $to 8080 & done
        while sleep 0.1; do nc 127.0.0.1 8080 </dev/null; done"""
    health = {"type": "command", "command": ["wget", "-qO-", "http://127.0.0.1:8080/healthz"], "timeout": 20}
    metrics = {"port": 9100, "command": ["echo", "{}"], "timeout": 20}
    watch, idle = Watch(site, *IDLE, "app.queue"), {**IDLE, "app": {"queue": 7}}
    node = adding(1, command=["sh", "-c", talking], health=health, metrics=metrics, address6=ADDRESS6)
    assert (await site.transact("t1", node)).state == "committed"
    await watch.shows(idle)
    assert await site.hub.call("h1", "metrics", {"nodes": [NODE]}, PATIENCE) == {NODE: {}}
    assert figure("connections") >= 10
    assert watch.most("acceptedPerSecond") == watch.most("inboundConnections") == 0

    connect(ADDRESS).close()
    await until(lambda: watch.most("acceptedPerSecond"))
    with connect(ADDRESS), connect(ADDRESS6):
        await watch.shows({**idle, "inboundConnections": 2})
    os.unlink(f"/proc/{host.pid(NODE)}/root/tmp/metrics")
    await watch.shows(IDLE)
    assert figure("connections_accepted_total") == 3

    def taps() -> list[str]:
        return [line.split()[5] for line in Path(f"/proc/{host.pid(NODE)}/net/packet").read_text().splitlines()[1:]]

    host.in_node(NODE, "ip", "link", "del", "fab0")
    await until(lambda: taps() == ["1", "1"], "both taps run, one on the NIC that was made anew")
    connect(ADDRESS).close()
    assert figure("connections_accepted_total") == 4
    watch.call.cancel()


async def test_a_node_is_measured_across_a_restart_and_let_go_at_its_end(site: Site, host: DockerHost) -> None:
    def held() -> list[str]:
        assert site.process is not None
        files = run("ls", "-l", f"/proc/{site.process.pid}/fd", check=False)
        return re.findall("|".join(["/sys/fs/cgroup", *(rf"\[{inode}\]" for inode in taps)]), files)

    busy = adding(1, command=["sh", "-c", "while :; do :; done"], health=None, resources={"cpus": 0.1, "memoryMiB": 32})
    await site.transact("t1", busy)
    first = Watch(site, "cpuPercent", "cpuThrottledPercent")
    await until(lambda: first.most("cpuPercent") > 30 and first.most("cpuThrottledPercent"))
    usage = await site.hub.call("h1", "usage", {}, PATIENCE)
    schemas.check("agent-answers", {"usage": usage})
    assert usage["nodes"][NODE]["app"]["open_files"] >= 3 and 0 < usage["nodes"][NODE]["memoryPercent"] < 100
    assert figure("cpu_limit_cores") == 0.1 and figure("cpu_seconds_total") > 0

    quiet = {"refusedPerSecond": 0, "sentBytesPerSecond": 0, "connections": 0}
    second = Watch(site, *quiet, "ofALaterVersion")
    assert await first.call == {}
    await second.shows(quiet)
    await asyncio.to_thread(host.client.restart, NODE, timeout=0)
    await until(lambda: None in second.told)
    await second.shows(quiet)

    taps = [line.split()[-1] for line in host.in_node(NODE, "cat", "/proc/net/packet").splitlines()[1:]]
    assert taps and held()
    await site.transact("t2", operation(stop={"nodes": [NODE]}), ("stop",))
    await second.shows(None)
    await until(lambda: not held(), evidence=held)
    assert await site.hub.call("h1", "load", {"watch": {}, "seconds": 0.2}, PATIENCE) == await second.call == {}

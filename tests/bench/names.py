# SPDX-License-Identifier: AGPL-3.0-or-later
"""Names: from an admission to its signed answer, a zone of 1,000 nodes, and what names cost a plan."""

from __future__ import annotations

import asyncio
import math
import socket
import statistics
import tempfile
import time
from collections.abc import Callable, Mapping, Sequence
from dataclasses import replace
from pathlib import Path
from typing import Any

from lab.demo.world import World
from names.zones import Key, RecordSet
from odyssey.model.snapshot import Snapshot
from odyssey.planning.goals import ScaleGoal, plan
from odyssey.planning.names import record_sets, touched_sets
from tests.accept import dns
from tests.bench.document import row, write_part
from tests.nameserver import ZONE, Keeping, Servers
from tests.unit.planning import worlds
from tests.unit.planning.wishes import apply_platform

TARGET = Path(__file__).resolve().parents[2] / "docs" / "benchmarks.md"
NODES, NETWORKS = 1000, 10
Rows = Mapping[str, Sequence[float]]


async def write(world: World, repetitions: int) -> str:
    """Measure on a lab where the shop is applied with a standby node of app, and write the part; returns it."""
    admissions = [one for _ in range(repetitions) for one in await dns.admit(world, "app", 2, 4)]
    named = [one.named for one in admissions]
    plain, zoned = (cluster(zone=zone) for zone in (False, True))
    without, with_names = _planning(plain, repetitions), _planning(zoned, repetitions)
    large = await _large_zone(zoned, repetitions)
    stage, bare = (statistics.median(values) for values in list(large.values())[1:3])
    rows = {
        "event `node.admitted` to the first right, signed answer": named, **large,
        "plan of an admission among 1,000 nodes, without names": without, "the same with names": with_names,
    }  # fmt: skip
    text = "\n".join([
        "## Names", "",
        f"Written by `make bench` on {time.strftime('%Y-%m-%d', time.gmtime())}. The first row is of {len(named)}"
        " admissions on the lab, while a client asks dnsdist every 5 ms.",
        f"The large zone has {NODES:,} nodes in {NETWORKS} networks, with SRV and PTR records; it is signed, and asked"
        " through dnsdist. Milliseconds.", "",
        row("what", "median", "p95", "most"), "|---|---|---|---|",
        *(row(name, *(f"{1000 * one:.1f}" for one in _figures(values))) for name, values in rows.items()), "",
        f"- p95 of an admission is **{1000 * _figures(named)[1]:.0f} ms** (goal: below {1000 * dns.GOAL:.0f}). That"
        " includes the admission by the switches: no name comes before its node can be reached.",
        f"- A stage takes **{stage / bare:.1f} times** as long as the bare requests to PowerDNS.",
        f"- With names a plan takes **{_figures(with_names)[0] / _figures(without)[0]:.2f} times** as long.",
        "",
    ])  # fmt: skip
    write_part(TARGET, "names", text)
    return text


def _figures(values: Sequence[float]) -> tuple[float, float, float]:
    ordered = sorted(values)
    return statistics.median(ordered), ordered[math.ceil(0.95 * len(ordered)) - 1], ordered[-1]


def cluster(*, zone: bool) -> Snapshot:
    """1,000 admitted nodes on 40 hosts, and one more of each network that stands by."""
    inventory = worlds.inventory(40, cpus=64, memory=65536)
    ports = {"ports": [{"protocol": "tcp", "port": 80, "name": "http"}]}
    count = NODES // NETWORKS
    networks = {f"n{n}": worlds.network(n, count=count - 1, most=count, standby=1) for n in range(1, NETWORKS + 1)}
    networks["n1"]["dependsOn"] = dict.fromkeys(list(networks)[1:], ports)
    networks["n1"]["scale"] |= {"count": count + NETWORKS - 1, "max": count + NETWORKS}
    world = worlds.World(worlds.snapshot({"inventory": inventory}, hosts=40))
    made = plan(world.state, apply_platform(worlds.platform(networks)).goal(world.state))
    state = world.state
    for step in made.steps:
        state = state.folded(getattr(step, "changes", {}))
    names = {"names": {"zone": ZONE, "reverse": ["10.in-addr.arpa"]}} if zone else {}
    return replace(state.folded({"inventory": inventory | names}), present=state.present | {"names"})


def _admission(state: Snapshot) -> Callable[[], Any]:
    return lambda: plan(state, ScaleGoal("shop", "n2", NODES // NETWORKS))


def _planning(state: Snapshot, repetitions: int) -> list[float]:
    times = []
    for _ in range(repetitions):
        begun = time.perf_counter()
        _admission(state)()
        times.append(time.perf_counter() - begun)
    return times


async def _large_zone(state: Snapshot, repetitions: int) -> Rows:
    changed = _admission(state)().steps[0].changes
    before, after = touched_sets(changed, state, state.folded(changed))
    keys = [key for key in after if before.get(key) != after[key]]
    admission = {key: after[key] for key in keys}
    rows: dict[str, list[float]] = {}

    async def timed(name: str, work: Any) -> None:
        begun = time.perf_counter()
        await work
        rows.setdefault(name, []).append(time.perf_counter() - begun)

    with tempfile.TemporaryDirectory() as folder, Servers(Path(folder)) as servers:
        async with Keeping(servers, stage_seconds=30.0) as keeping:
            sets = record_sets(state)
            await timed(f"large zone: to write all {len(sets) - 1:,} record sets, once", keeping.give(sets))
            inside = keeping.participant.keepers[0].server
            zones = await inside.zones()

            async def bare() -> None:
                for zone in (f"{ZONE}.", "10.in-addr.arpa."):
                    own = {Key(*key.split()[1:]): after[key]["values"] for key in keys if key.split()[1].endswith(zone)}
                    await inside.write(zones[zone], {key: RecordSet(tuple(one), 5) for key, one in own.items()})

            with socket.socket(type=socket.SOCK_DGRAM) as opened:
                opened.setblocking(False)
                for _ in range(repetitions):
                    await timed("large zone: the stage of an admission", keeping.give(admission))
                    await timed("large zone: its two requests, bare", bare())
                    await keeping.give({key: before.get(key) for key in keys})
                    asking = asyncio.to_thread(dns.ask, opened, servers.address, f"shop-n2-1.{ZONE}", "A")
                    await timed("large zone: one signed answer", asking)
                    await timed("large zone: to read all, as the keeper does every 30 s", keeping.ask("read"))
    return rows

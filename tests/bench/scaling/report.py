# SPDX-License-Identifier: AGPL-3.0-or-later
"""The result of `make bench-scaling`, its part of docs/benchmarks.md, and its plots."""

from __future__ import annotations

import textwrap
from collections.abc import Iterable, Sequence
from dataclasses import dataclass, field
from itertools import pairwise
from pathlib import Path
from statistics import median

from tests.accept.scaling import CPUS, PATIENCE, rate
from tests.bench import document
from tests.bench.document import row
from tests.bench.rdmp.plot import Curve, course
from tests.bench.scaling.many import BASELINE, GOAL, NODES
from tests.bench.scaling.subjects import BREACH, CALM, HIGH, LOW, MOST, OBJECTIVE, TARGET, Shape, Step

DOCS = Path(__file__).parents[3] / "docs"
NODES_PLOT, LATENCY_PLOT = "images/scaling-nodes.svg", "images/scaling-latency.svg"
BARE = "`docker run`"

Times = dict[str, list[float]]
"""Seconds of each turn, by who was measured."""


@dataclass(frozen=True, slots=True)
class Sizes:
    """How often and how long; `turns` is for whatever has no number of its own."""

    admissions: int = 30
    wakes: int = 9
    turns: int = 3
    many: int = NODES
    many_turns: int = 2
    shape: Shape = field(default_factory=Shape)


@dataclass(frozen=True, slots=True)
class Result:
    """All of one run. `call`, `event`, `zero` and `breach` are until the first answer of the new node."""

    date: str
    machine: str
    sizes: Sizes
    call: Times = field(default_factory=dict)
    event: Times = field(default_factory=dict)
    zero: Times = field(default_factory=dict)
    breach: Times = field(default_factory=dict)
    many: Times = field(default_factory=dict)
    hops: dict[str, dict[str, dict[str, float]]] = field(default_factory=dict)
    steps: dict[str, Step] = field(default_factory=dict)


def write(result: Result, docs: Path = DOCS) -> None:
    """Write the part of benchmarks.md, and the plots."""
    shape, below = result.sizes.shape, "seconds since the load rose"
    moments = (-CALM, 0, shape.high, shape.high + shape.after)
    nodes = {name: _stairs(one.nodes) for name, one in result.steps.items()}
    nodes["ideal"] = _stairs([(at, shape.ideal(at)) for at in moments])
    times: dict[str, Curve] = {name: [(at, 1000 * p95) for at, p95 in one.p95] for name, one in result.steps.items()}
    times["objective"] = [(at, 1000 * OBJECTIVE) for at in moments]
    document.write(docs / NODES_PLOT, course(nodes, "Nodes that serve", below))
    document.write(docs / LATENCY_PLOT, course(times, "Milliseconds to an answer, p95", below, logarithmic=True))
    document.write_part(docs / "benchmarks.md", "scaling", text(result))


def _stairs(points: Curve) -> Curve:
    changes = [corner for (_, old), (at, new) in pairwise(points) if new != old for corner in ((at, old), (at, new))]
    return [points[0], *changes, points[-1]]


def text(result: Result) -> str:
    """The part of docs/benchmarks.md."""
    head = _prose(f"""
        Written by `make bench-scaling` on {result.date}; {result.machine}. The shop's application on three hosts,
        {CPUS:g} cores a node, 1 to {MOST} nodes, `cpuPercent` target {TARGET}. Requests come by a schedule, each on a
        new connection, and are never repeated; each costs 10 ms of processor time and does not ask the database.
    """)
    swarm = _prose("""
        Docker Swarm has the same engines, image and limits. A script reads the same metric and applies the same rule,
        but grows at the first look that asks for it, where Odyssey waits for `upAfter` (0.5 s). Its looks fall evenly
        over its period after a breach, and half a period after the step. Swarm's clients ask its DNS for each request
        and take the tasks in turn, since not every kernel has ipvs. Its health check only waits for the listening
        socket, and costs nothing afterwards. It has no standby tasks and does not wake.
    """)
    return "\n\n".join(["## Scaling", head, swarm, *_first(result), *_step(result), *_many(result)]) + "\n"


def _first(result: Result) -> list[str]:
    starts = {
        "a call": result.call, "an event above a threshold": result.event, "a SYN, at 0 nodes": result.zero,
        f"load {LOW} to {BREACH} %": result.breach,
    }  # fmt: skip
    times = [
        (start, name, len(turns), _ms(median(turns)), _ms(max(turns)))
        for start, found in starts.items() for name, turns in found.items()
    ]  # fmt: skip
    columns = [(name, rank) for name in result.hops for rank in ("p50", "p99")]
    hops = [
        (hop, *(_ms(result.hops[name][hop][rank]) if hop in result.hops[name] else "" for name, rank in columns))
        for hop in result.hops["idle"]
    ]
    return [
        "### Until a new node answers its first request",
        _table(("from", "who", "turns", "median, ms", "slowest, ms"), times, words=2),
        _prose(f"""
            Promised: 25 ms (p99: 60) from a call to an idle standby node, and 100 ms from zero. After a call a standby
            node is tried every millisecond at its own address. A node that has to start after a call, and any after a
            rise of load, waits for its share of {rate(BREACH):.0f} requests a second, which adds about 0.1 s.
        """),
        "### Each hop of an admission",
        _table(("ms since the call or event left", *(f"{name}, {rank}" for name, rank in columns)), hops),
        "Of fewer than 100 turns p99 is the slowest. `make accept ONLY=scaling-4` takes 200 of each kind.",
    ]


def _step(result: Result) -> list[str]:
    shape = result.sizes.shape
    ideal = shape.ideal(0) * shape.high + shape.ideal(shape.high) * shape.after
    rows = [
        (
            name, one.sent, one.lost, one.seconds_above,
            *(f"{used:.0f} ({used / ideal:.2f})" for used in (one.serving_seconds, one.running_seconds)),
        )
        for name, one in result.steps.items()
    ]  # fmt: skip
    return [
        "### A step of load from 10 to 100 % and back",
        _prose(f"""
            One turn each: {rate(HIGH):.0f} requests a second ({HIGH} % of a node) for {shape.high:g} s, then a tenth
            for {shape.after:g} s; `downAfter` is {shape.down_after:g} s. The shop has HAProxy in front. The other rows
            of Odyssey have only a service address, and are most like Swarm. A request is lost by an error or
            after {PATIENCE:g} s. A second is above the objective if one of its requests is lost or their p95 is above
            {1000 * OBJECTIVE:g} ms. The ideal has just the nodes that the target needs: {ideal:g} node-seconds.
            *Running* also counts the containers that start, stand by or drain.
        """),
        _table(("who", "requests", "lost", "seconds above", "node-seconds serving (of ideal)", "running"), rows),
        f"![Nodes during the step]({NODES_PLOT})",
        f"![Time to an answer during the step]({LATENCY_PLOT})",
    ]


def _many(result: Result) -> list[str]:
    bare = median(result.many[BARE])
    rows = [
        (name, ", ".join(f"{one:.1f}" for one in turns), f"{median(turns) / bare:.2f}")
        for name, turns in result.many.items()
    ]
    return [
        f"### {result.sizes.many} nodes at once",
        _prose(f"""
            Beside {BASELINE}. Swarm's tasks are timed in the same way, on an overlay network and without a health
            check. Odyssey's nodes are timed until all are healthy and admitted; the goal is {GOAL:g} times as long.
        """),
        _table(("who", "seconds, each turn", f"median, times {BARE}"), rows),
    ]


def _table(head: Sequence[str], rows: Iterable[Sequence[object]], words: int = 1) -> str:
    rule = ["---"] * words + ["---:"] * (len(head) - words)
    return "\n".join(row(*cells) for cells in (head, rule, *rows))


def _prose(words: str) -> str:
    return textwrap.fill(" ".join(words.split()), document.WIDTH, break_on_hyphens=False)


def _ms(seconds: float) -> str:
    return f"{1000 * seconds:,.{1 if seconds < 0.1 else 0}f}"

# SPDX-License-Identifier: AGPL-3.0-or-later
"""The result of `make bench-state`, and its part of docs/benchmarks.md."""

from __future__ import annotations

import textwrap
from collections.abc import Iterator
from dataclasses import dataclass, field
from statistics import median

from lab.settings import LEASE
from odyssey.config import OrchestratorLimits
from tests.bench.document import WIDTH, row
from tests.bench.state.cluster import EVENTS_A_RECORD, NODES_A_HOST, SHOP_NODES
from tests.bench.state.commits import BARE, WRITERS, Speed
from tests.bench.state.daemons import Life

_STARTS = {"start": "start until it serves", "standby": "start of a standby", "killed": "takeover until it serves"}
_FILES = {"export": "`odysseyctl store export`", "import": "`odysseyd --import`"}
_MEMORY = {
    "leader": "memory of the leader", "standby": "memory of a standby",
    "peak": "most memory of a leader that exports", "file": "the exported file",
}  # fmt: skip
_FULL_LOG = OrchestratorLimits().events_kept


@dataclass(frozen=True, slots=True)
class Sizes:
    """`seconds` of each series of commits; `turns` of each kind of takeover."""

    seconds: float = 2.4
    turns: int = 4
    nodes: int = 1000
    events: int = _FULL_LOG


@dataclass(frozen=True, slots=True)
class Result:
    """All of one run, by store. `skipped` tells why one was not measured."""

    date: str
    machine: str
    sizes: Sizes
    commits: dict[str, dict[str, Speed]] = field(default_factory=dict)
    empty: dict[str, Life] = field(default_factory=dict)
    large: dict[str, Life] = field(default_factory=dict)
    skipped: dict[str, str] = field(default_factory=dict)


def text(result: Result) -> str:
    """The part of docs/benchmarks.md."""
    skipped = " ".join(f"{store} was not measured: {why}." for store, why in result.skipped.items())
    about = f"""
        Written by `make bench-state` on {result.date}; {result.machine}. PostgreSQL has a synchronous replica, MongoDB
        three members. All share this machine's processors and disk, and talk over loopback without TLS. {skipped}"""
    return "\n".join([*_head("## The store", about)[1:-1], *_commits(result), *_takeovers(result), *_large(result), ""])


def _head(title: str, about: str, *columns: str) -> list[str]:
    table = [row(*columns), row("---", *["---:"] * (len(columns) - 1))] if columns else []
    return ["", title, "", textwrap.fill(" ".join(about.split()), WIDTH), "", *table]


def _commits(result: Result) -> Iterator[str]:
    about = """
        A commit is a compare-and-set of a document of 1 kB, and an event. The bare insert writes 1 kB as durably with
        the same driver; at a server each writer has a connection. In brackets: times the bare insert. Commits that wait
        are written together, which bare inserts into SQLite are not."""
    columns = "median ms", "99 % ms", "a second, 1 writer", f"a second, {WRITERS} writers"
    yield from _head("### Commits", about, "what", *columns)
    for store, speeds in result.commits.items():
        bare = speeds[BARE]
        for name, one in speeds.items():
            together = f"{one.together:,.0f} ({one.together / bare.together:.2f})"
            latency = f"{one.p50_ms:.2f} ({one.p50_ms / bare.p50_ms:.2f})"
            yield row(f"{store}, {name}", latency, f"{one.p99_ms:.2f}", f"{one.alone:,.0f}", together)


def _takeovers(result: Result) -> Iterator[str]:
    about = f"""
        From the signal until the standby answers as the leader, in leases of {LEASE:g} s: the median of
        {result.sizes.turns}, and the longest. A lease counts from the last sign of life, which is up to 0.2 leases
        before the kill. No host is connected, so the time that agents take to dial again is not in it."""
    yield from _head("### Takeover", about, "store", "leader killed", "longest", "leader stopped", "longest")
    for size, lives in (("empty", result.empty), (f"{result.sizes.nodes:,} nodes", result.large)):
        for store, life in lives.items():
            if "killed" in life.seconds:
                found = (pick(life.seconds[what]) for what in ("killed", "stopped") for pick in (median, max))
                yield row(f"{store}, {size}", *(f"{seconds / LEASE:.2f}" for seconds in found))


def _large(result: Result) -> Iterator[str]:
    nodes, events, lives = result.sizes.nodes, result.sizes.events, result.large
    about = f"""
        {nodes // SHOP_NODES} shops that the planner has grown node by node, with their calls and transactions,
        {events:,} events and {events // EVENTS_A_RECORD:,} audit records. The hosts are documents only, and hourly
        backups are off. In brackets: times the same on an empty store; for export and import, times what Python takes
        to parse the file."""
    yield from _head(f"### {nodes:,} nodes on {nodes // NODES_A_HOST} hosts", about, "what", *lives)
    for what, title in _STARTS.items():
        yield row(title, *(_seconds(life, what, result.empty[store], what) for store, life in lives.items()))
    for what, title in _FILES.items():
        yield row(title, *(_seconds(life, what, life, "parse") for life in lives.values()))
    for what, title in _MEMORY.items():
        yield row(title, *(_megabytes(life, what, result.empty[store]) for store, life in lives.items()))


def _seconds(life: Life, what: str, other: Life, baseline: str) -> str:
    if what not in life.seconds:
        return "-"
    seconds = median(life.seconds[what])
    return f"{seconds:.2f} s ({seconds / median(other.seconds[baseline]):.1f})"


def _megabytes(life: Life, what: str, empty: Life) -> str:
    if (size := life.megabytes.get(what)) is None:
        return "-"
    return f"{size:.0f} MB" + (f" ({size / empty.megabytes[what]:.1f})" if what in empty.megabytes else "")

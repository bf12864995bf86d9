# SPDX-License-Identifier: AGPL-3.0-or-later
"""The result of `make bench-sites`, and its part of docs/benchmarks.md."""

from __future__ import annotations

import math
import textwrap
from collections.abc import Callable, Iterator, Mapping, Sequence
from dataclasses import dataclass

from lab.settings import LEASE
from tests.bench.document import WIDTH, row
from tests.bench.rdmp.plot import growth
from tests.bench.sites.cluster import Measured
from tests.bench.sites.world import TIERS

PLOT = "images/sites-growth.svg"
STEPS = {
    "build": "all platforms but one, in turn", "plan": "plan of one more", "apply": "apply of it",
    "status": "`odysseyctl status`", "update": "update of one network", "takeover": "takeover, and one node more",
    "rack": "loss of a rack",
}  # fmt: skip
DAEMONS = ("odysseyd", "controller")
Figure = Callable[[Measured], float]


@dataclass(frozen=True, slots=True)
class Result:
    """All of one run; the smallest size comes first."""

    date: str
    machine: str
    sizes: Sequence[Measured]


def text(result: Result) -> str:
    """The part of docs/benchmarks.md."""
    each = result.sizes[0].size.each
    about = f"""
        Written by `make bench-sites` on {result.date}; {result.machine}. Each site has two spines, a border, and racks
        with a pair of leaves; each host has two cables. A platform has {each} nodes in three tiers, each behind a
        service address, none with a volume. Real are two odysseyd on PostgreSQL, the controller, the agents' part in
        transactions, TLS and journals. Containers are only names and start at once. Switches are tables in the
        controller's process, and count to its time and memory; no OpenFlow is encoded or read."""
    checked = """
        Checked after update, takeover and loss: all nodes are admitted, the hosts that have power run just those,
        the controller's intent is that of odysseyd, and each switch holds what was compiled. In brackets: times the
        smallest size. *Growth* is the exponent from the smallest to the largest: 0 stays, 1 grows as the nodes do."""
    steps = f"""
        The update replaces {round(each * TIERS["web"])} nodes, a third at a time, without soak. The takeover begins
        with a kill, and has a lease of {LEASE:g} s in it. The rack's agents fall silent and its leaves are gone at
        once; it ends when as many nodes are admitted as before."""
    seconds = {name: _cost(step, "seconds") for step, name in STEPS.items()}
    work = {f"{name}: {who}": _cost(step, who) for step, name in STEPS.items() for who in DAEMONS}
    return "\n".join([
        "## Two sites", "", _filled(about), "", _filled(checked), "", *_table(result, "size", _sizes(), "{:,.0f}"), "",
        _filled(steps), "", *_table(result, "seconds", seconds, "{:,.1f}"), "",
        *_table(result, "seconds of a processor", work, "{:,.2f}"), "", f"![growth]({PLOT})", "",
        _filled(_mishaps(result.sizes)), "",
    ])  # fmt: skip


def plot(result: Result) -> str:
    """Processor time, which depends less than the clock on what else the machine does."""
    curves = {
        step: [(one.size.nodes, one.costs[step].odysseyd + one.costs[step].controller) for one in result.sizes]
        for step in ("build", "rack", "update", "takeover", "apply", "plan")
    }
    return growth(curves, "Seconds of a processor, odysseyd and controller together", "nodes")


def _filled(words: str) -> str:
    return textwrap.fill(" ".join(words.split()), WIDTH)


def _cost(step: str, what: str) -> Figure:
    return lambda one: float(getattr(one.costs[step], what))


def _idle(what: str, unit: float) -> Figure:
    return lambda one: unit * _cost("idle", what)(one) / one.costs["idle"].seconds


def _memory(who: str) -> Figure:
    return lambda one: one.megabytes[who]


def _sizes() -> Mapping[str, Figure]:
    return {
        "switches": lambda one: one.switches,
        "hosts": lambda one: one.hosts,
        "nodes in the lost rack": lambda one: one.lost,
        "entries of the fullest switch": lambda one: one.fullest,
        "entries that one apply sends": _cost("apply", "sent"),
        "entries that are read back in an idle second": _idle("read", 1),
        "longest turn of the controller's event loop, ms of a processor": lambda one: 1000 * one.longest,
        **{f"idle, % of a processor: {who}": _idle(who, 100) for who in DAEMONS},
        **{f"memory, MB: {who}": _memory(who) for who in DAEMONS},
    }


def _table(result: Result, title: str, figures: Mapping[str, Figure], form: str) -> Iterator[str]:
    nodes = [one.size.nodes for one in result.sizes]
    yield row(title, *(f"{count:,} nodes" for count in nodes), "growth")
    yield row("---", *["---:"] * (len(nodes) + 1))
    for name, figure in figures.items():
        first, *others = values = [figure(one) for one in result.sizes]
        cells = [form.format(value) + (f" ({value / first:.1f})" if first else "") for value in others]
        known = others and first and values[-1]
        exponent = f"{math.log(values[-1] / first, nodes[-1] / nodes[0]):z.1f}" if known else ""
        yield row(name, form.format(first), *cells, exponent)


def _mishaps(sizes: Sequence[Measured]) -> str:
    dropped, aborted = (", ".join(str(getattr(one, what)) for one in sizes) for what in ("dropped", "aborted"))
    return f"By size, members that had to connect again for no fault of theirs: {dropped}; aborts: {aborted}."

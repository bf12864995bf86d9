# SPDX-License-Identifier: AGPL-3.0-or-later
"""``python -m tests.bench.state [--report FILE] [--quick]``: one store after the other; print and write."""

from __future__ import annotations

import argparse
import asyncio
import datetime
import gc
import json
import os
import sys
import tempfile
import time
from collections.abc import Callable
from dataclasses import asdict
from pathlib import Path

from lab import LabError
from lab.databases import MissingError, MongoDB, PostgreSQL, Servers
from odyssey.state.store import StoreError
from rdmp.rpc import RpcError
from tests.bench.document import write, write_part
from tests.bench.measure import processor
from tests.bench.rdmp.support import ROOT, BenchError, load, say
from tests.bench.state import commits, daemons, report
from tests.bench.state.cluster import Cluster, grow
from tests.bench.state.report import Result, Sizes
from tests.databases import running

QUICK = Sizes(seconds=0.45, turns=1, nodes=100, events=10_000)
MEMBERS: dict[type[Servers], int] = {PostgreSQL: 2, MongoDB: 3}


async def _store(found: Result, folder: Path, fresh: Callable[[], str | None], cluster: Cluster) -> None:
    """Measure the store after which the folder is named."""
    name, sizes = folder.name, found.sizes
    say(f"{name}: commits")
    found.commits[name] = await commits.measure(folder / "commits", fresh(), sizes.seconds)
    say(f"{name}: empty")
    found.empty[name] = await daemons.measure(folder / "empty", fresh, None, sizes.turns)
    say(f"{name}: {sizes.nodes} nodes")
    found.large[name] = await daemons.measure(folder / "large", fresh, cluster, sizes.turns)


def measure(sizes: Sizes) -> Result:
    """Only the servers run whose store is measured."""
    day = f"{datetime.datetime.now(datetime.UTC):%Y-%m-%d}"
    found = Result(day, f"{os.cpu_count()} cores, {processor()}; load {load():.1f} before", sizes)
    with tempfile.TemporaryDirectory(prefix="odyssey-bench-") as folder:
        say(f"planning {sizes.nodes} nodes")
        cluster = asyncio.run(grow(Path(folder, "cluster"), sizes.nodes, sizes.events))
        gc.freeze()  # or the collector's walks through the cluster would count as latency
        asyncio.run(_store(found, Path(folder, "SQLite"), lambda: None, cluster))
        for kind, members in MEMBERS.items():
            try:
                with running(kind, members) as servers:
                    asyncio.run(_store(found, Path(folder, kind.__name__), servers.fresh, cluster))
            except MissingError as error:
                found.skipped[kind.__name__] = str(error)
    return found


def main() -> int:
    """0 when done, whatever the numbers are; 255 if it could not be done."""
    parser = argparse.ArgumentParser(prog="tests.bench.state", description=__doc__)
    parser.add_argument("--report", type=Path, metavar="FILE", help="write the result as JSON")
    parser.add_argument("--quick", action="store_true", help="small sizes; docs/ is not written")
    options, begun = parser.parse_args(), time.monotonic()
    try:
        result = measure(QUICK if options.quick else Sizes())
    except (BenchError, LabError, StoreError, RpcError, OSError) as error:
        print(f"bench-state: {error}", file=sys.stderr)
        return 255
    if options.report is not None:
        document = asdict(result) | {"quick": options.quick, "seconds": round(time.monotonic() - begun)}
        write(options.report, json.dumps(document, indent=1) + "\n")
    if not options.quick:
        write_part(ROOT / "docs/benchmarks.md", "state", report.text(result))
    print(report.text(result))
    return 0


if __name__ == "__main__":
    sys.exit(main())

# SPDX-License-Identifier: AGPL-3.0-or-later
"""``python -m tests.bench.sites [--report FILE] [--quick]``: one size after the other; print and write."""

from __future__ import annotations

import argparse
import asyncio
import datetime
import json
import os
import sys
import tempfile
from collections.abc import Sequence
from dataclasses import asdict
from pathlib import Path

from lab import LabError
from lab.databases import PostgreSQL
from rdmp.rpc import RpcError
from tests.bench.document import write, write_part
from tests.bench.measure import processor
from tests.bench.rdmp.support import ROOT, BenchError, load, raise_file_limit
from tests.bench.sites import cluster, report
from tests.bench.sites.report import Result
from tests.bench.sites.world import Size
from tests.databases import running

SIZES = (Size(racks=2, hosts=15, platforms=10), Size(racks=4, hosts=30, platforms=20), Size(9, 60, 40))
QUICK = (Size(racks=2, hosts=4, platforms=2, each=20), Size(racks=4, hosts=8, platforms=4, each=20))
IDLE, QUICK_IDLE = 30.0, 2.0
"""Seconds for which nothing is done; in 30 the controller reads each switch once."""


def measure(sizes: Sequence[Size], idle: float) -> Result:
    """Each size has a database of its own."""
    day, before = f"{datetime.datetime.now(datetime.UTC):%Y-%m-%d}", load()
    with tempfile.TemporaryDirectory(prefix="odyssey-bench-") as folder, running(PostgreSQL, 1) as server:
        found = [asyncio.run(cluster.measure(Path(folder, str(one.nodes)), server.fresh(), one, idle)) for one in sizes]
    return Result(day, f"{os.cpu_count()} cores, {processor()}; load {before:.1f} before, {load():.1f} after", found)


def main() -> int:
    """0 when done, whatever the times are; 255 if it could not be done, or something came out wrong."""
    parser = argparse.ArgumentParser(prog="tests.bench.sites", description=__doc__)
    parser.add_argument("--report", type=Path, metavar="FILE", help="write the result as JSON")
    parser.add_argument("--quick", action="store_true", help="small sizes; docs/ is not written")
    options = parser.parse_args()
    raise_file_limit()
    try:
        result = measure(QUICK, QUICK_IDLE) if options.quick else measure(SIZES, IDLE)
    except (BenchError, LabError, RpcError, OSError) as error:
        print(f"bench-sites: {error}", file=sys.stderr)
        return 255
    if options.report is not None:
        write(options.report, json.dumps(asdict(result) | {"quick": options.quick}, indent=1) + "\n")
    if not options.quick:
        write(ROOT / "docs" / report.PLOT, report.plot(result))
        write_part(ROOT / "docs/benchmarks.md", "sites", report.text(result))
    print(report.text(result))
    return 0


if __name__ == "__main__":
    sys.exit(main())

# SPDX-License-Identifier: AGPL-3.0-or-later
"""``python -m tests.bench.update [--report FILE]``: measure both in turn on one lab, print, and write the report."""

from __future__ import annotations

import argparse
import asyncio
import datetime
import json
import os
import sys
import tempfile
from collections.abc import Sequence
from pathlib import Path

from lab import Lab, LabError
from lab.demo.only import only_user
from lab.demo.world import WorldError
from lab.settings import Settings
from tests.bench.document import row, write_part
from tests.bench.measure import processor
from tests.bench.update.load import AT_ONCE, NODES, RATE, Result
from tests.bench.update.ours import Odyssey
from tests.bench.update.swarm import Swarm, hand_over
from tests.e2e.cases.images import load_images

TARGET = Path(__file__).parents[3] / "docs/benchmarks.md"


def measure(settings: Settings) -> list[Result]:
    """Odyssey, then Swarm; each finds a lab that is empty."""
    lab = Lab(settings)
    try:
        lab.down()
        lab.up()
        found = asyncio.run(Odyssey(lab).measure())
        hand_over(lab)
        with tempfile.TemporaryDirectory(prefix="bench-") as folder:
            load_images(lab, Path(folder))
        return found + Swarm(lab).measure()
    finally:
        lab.down(wipe=True)  # engines that were in a swarm do not start as ours


def text(results: Sequence[Result]) -> str:
    """The part of docs/benchmarks.md."""
    day = f"{datetime.datetime.now(datetime.UTC):%Y-%m-%d}"
    lines = [
        "## An update and a lost host", "",
        f"Written by `make bench-update` on {day}; {os.cpu_count()} cores, {processor()}.",
        f"{NODES} nodes on three hosts, {AT_ONCE} replaced at a time, no soak, {2 * RATE:g} requests a second,",
        "half of them on kept connections. Seconds until all nodes are as wanted.", "",
        row("what", "seconds", "requests", "failed", "of them reset"), row("---", "---:", "---:", "---:", "---:"),
        *(row(one.name, one.seconds, one.sent, one.failed, one.reset) for one in results),
    ]  # fmt: skip
    return "\n".join(lines) + "\n"


def main() -> int:
    """0 when done, whatever the numbers are; 255 if it could not be done."""
    parser = argparse.ArgumentParser(prog="tests.bench.update", description=__doc__)
    parser.add_argument("--report", type=Path, metavar="FILE", help="write the result as JSON")
    options = parser.parse_args()
    settings = Settings.from_environment()
    try:
        with only_user(settings):
            results = measure(settings)
    except (LabError, WorldError, OSError) as error:
        print(f"bench-update: {error}", file=sys.stderr)
        return 255
    if options.report is not None:
        options.report.write_text(json.dumps([one.to_json() for one in results], indent=1) + "\n", encoding="utf-8")
    write_part(TARGET, "update", text(results))
    print(text(results))
    return 0


if __name__ == "__main__":
    sys.exit(main())

# SPDX-License-Identifier: AGPL-3.0-or-later
"""How long docs/install.md takes: `make bench-install`."""

from __future__ import annotations

import datetime
import os
import sys

from tests.accept.__main__ import carry_out
from tests.accept.scenario import Options, Report
from tests.accept.scenarios.install import CHARACTERS_A_MINUTE, HALF_AN_HOUR, Installing
from tests.bench.document import row, write_part
from tests.imports import ROOT


def document(report: Report) -> str:
    """The part of docs/benchmarks.md."""
    measured = report.measured
    typing, waited = measured["seconds of typing"], measured["waited"]
    whole, doctor = typing + sum(waited.values()), measured["doctor on h1"]
    return "\n".join([
        "## Installing",
        "",
        f"Written by `make bench-install` on {datetime.datetime.now(datetime.UTC):%Y-%m-%d}; {os.cpu_count()} cores "
        "for all machines, and a near mirror.",
        "Every block of install.md is typed on each machine that it names, in turn. Reading is not counted.",
        "",
        row("what", "seconds", "of half an hour"),
        row("---", "---:", "---:"),
        row(f"{measured['characters']:,} characters, {CHARACTERS_A_MINUTE} a minute", typing, ""),
        *(row(f"waiting in {step}", f"{seconds:.0f}", "") for step, seconds in waited.items()),
        row("all", f"{whole:.0f}", f"**{whole / HALF_AN_HOUR:.2f}**"),
        row(f"`doctor` on h1, {doctor['checks']} checks", doctor["s"], ""),
        row("from a power cut of all to a content `doctor`", measured["well again after seconds"], ""),
        "",
    ])  # fmt: skip


def main() -> int:
    """Measure and write; exit code 1 if the way did not hold."""
    report = carry_out(Installing(), Options(0, 0))
    if report.violations:
        print("\n".join(report.violations), file=sys.stderr)
        return 1
    write_part(ROOT / "docs/benchmarks.md", "install", text := document(report))
    print(text)
    return 0


if __name__ == "__main__":
    sys.exit(main())

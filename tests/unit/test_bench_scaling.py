# SPDX-License-Identifier: AGPL-3.0-or-later
"""The arithmetic and the report of `make bench-scaling`."""

from __future__ import annotations

from pathlib import Path

import pytest

from tests.bench.scaling import report
from tests.bench.scaling.subjects import Step, percentiles
from tests.bench.scaling.swarm import decide


@pytest.mark.parametrize(
    ("count", "looks", "wanted"),
    [
        (1, [(0, 25), (1, 250)], 5),
        (5, [(0, 500)], 6),
        (5, [(0, 250), (9, 25)], 5),
        (5, [(0, 250), (5, 130), (11, 25)], 3),
        (5, [(0, 250), (15, 0)], 1),
    ],
)
def test_the_script_grows_at_once_and_shrinks_late(count: int, looks: list[tuple[float, float]], wanted: int) -> None:
    assert decide(count, looks, 10) == wanted


def test_a_request_counts_for_the_second_in_which_it_was_due() -> None:
    assert percentiles([(-0.5, 9), *((n / 20, n) for n in range(20))]) == [(-1, 9), (0, 18)]


def test_the_report_compares_with_the_ideal_and_shows_its_plots(tmp_path: Path) -> None:
    result = report.Result("today", "a machine", report.Sizes(), many={report.BARE: [4], "ours": [5]})
    result.hops["idle"] = {"decided": {"p50": 0.004, "p99": 0.2}}
    result.steps["ours"] = Step(100, 0, 3, 178, 267, [(0, 1), (3, 5)], [(0, 0.9), (1, 0.02)])
    report.write(result, tmp_path)
    text = (tmp_path / "benchmarks.md").read_text()
    assert "| decided | 4.0 | 200 |" in text
    assert "| ours | 100 | 0 | 3 | 178 (1.00) | 267 (1.50) |" in text
    assert "| ours | 5.0 | 1.25 |" in text
    for plot in (report.NODES_PLOT, report.LATENCY_PLOT):
        assert plot in text and (tmp_path / plot).read_text().count("<polyline") == 2

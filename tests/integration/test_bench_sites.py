# SPDX-License-Identifier: AGPL-3.0-or-later
"""`make bench-sites` at its smallest: every step is done, and passes the benchmark's own checks."""

from __future__ import annotations

import asyncio
from pathlib import Path

from lab.databases import PostgreSQL
from tests.bench.sites import cluster, report
from tests.bench.sites.world import Size


async def test_two_small_sites_are_built_updated_taken_over_and_lose_a_rack(
    tmp_path: Path, postgresql: PostgreSQL
) -> None:
    """Two clusters side by side: an update and a loss have to wait until leader and nodes are ten seconds old."""
    size = Size(racks=2, hosts=2, platforms=1, each=10)

    async def first() -> cluster.Measured:
        async with cluster.grown(tmp_path / "first", postgresql.fresh(), size) as one:
            await cluster.update(one)
            await cluster.lose_rack(one)
            return one.found

    async def second() -> cluster.Measured:
        async with cluster.grown(tmp_path / "second", postgresql.fresh(), size) as one:
            await cluster.rest(one, 0.1)
            await cluster.take_over(one)
            return one.found

    found, other = await asyncio.gather(first(), second())
    found.costs, found.megabytes = found.costs | other.costs, other.megabytes
    assert found.lost > 0 and found.costs["rack"].sent > 0
    result = report.Result("today", "a machine", [found])
    assert all(name in report.text(result) for name in report.STEPS.values()) and "<polyline" in report.plot(result)

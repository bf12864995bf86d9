# SPDX-License-Identifier: AGPL-3.0-or-later
"""A threshold lowers the count of a database, with a whole odysseyd."""

from __future__ import annotations

from pathlib import Path

from tests.integration.orchestra import INVENTORY
from tests.integration.test_scaling_events import TOPIC, Site
from tests.monitoring import http
from tests.unit.planning.worlds import network, platform
from tests.waiting import until


async def test_its_withdrawal_is_not_timed_as_an_admission(tmp_path: Path) -> None:
    rule = {"metric": "event.orders", "target": 40, "downAfter": 5}
    app = network(3, scale={"min": 1, "max": 2}, thresholds=[rule], stateful={"volume": "/a"})
    await (site := Site(tmp_path)).start()
    site.authority.issue("monitor", "one", pki := tmp_path / "monitor")

    async def figures() -> str:
        return (await http(f"https://{site.address}/metrics", pki=pki))[1]

    async def went(way: str) -> bool:
        return any(f'"{way}"' in line and float(line.split()[-1]) for line in (await figures()).splitlines())

    try:
        await site.join()
        await site.serve("setInventory", "inventory", {"document": INVENTORY})
        await site.serve("addPlatform", "shop", {"document": platform({"app": app})})
        async with site.operator() as client:
            await client.publish(TOPIC, {"metrics": {"orders": 80}, "seconds": 60})
            await until(lambda: went("up"), "the higher count")
            await client.publish(TOPIC, {"metrics": {"orders": 0}, "seconds": 60})
        await until(lambda: went("down"), "the lower count")
        assert "odyssey_scaling_admission_seconds_count 0" in await figures()
    finally:
        await site.leave()
        await site.stop()

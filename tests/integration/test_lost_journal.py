# SPDX-License-Identifier: AGPL-3.0-or-later
"""A whole odysseyd, and agents that have lost their journals."""

from __future__ import annotations

from pathlib import Path

from tests.integration.orchestra import INVENTORY, Json, Orchestra, Recorder
from tests.unit.planning.worlds import network, platform
from tests.waiting import until


class Host(Recorder):
    async def observe(self) -> Json:
        told = await Recorder(self.name, nodes=frozenset({"shop-db-1", "shop-db-2"})).observe()
        told["nodes"]["shop-db-1"]["state"] = "exited"
        return told


async def test_a_node_that_has_ended_is_made_anew_in_its_place_and_one_that_runs_stays(tmp_path: Path) -> None:
    async def nodes() -> set[tuple[str, str, str]]:
        return {(one["node"], one["host"], one["address"]) for one in (await whole.ask("node.list"))["nodes"]}

    def kept() -> set[str]:
        return {node for member in whole.members.values() for node in member.nodes}

    async def pauses() -> bool:
        for member in whole.members.values():
            member.nodes = frozenset({"shop-db-2"})
        return "after a pause" in str((await whole.ask("network.explain", platform="shop", network="db"))["waits"])

    whole = Orchestra(tmp_path)
    whole.members = {name: Host(name) for name in whole.members}
    await whole.start()
    try:
        await whole.join()
        await whole.serve("setInventory", "inventory", {"document": INVENTORY})
        document = platform({"db": network(1, count=2, stateful={"volume": "/data"})})
        await whole.serve("addPlatform", "shop", {"document": document})
        before = await nodes()
        for member in whole.members.values():
            member.nodes = frozenset()
        assert await until(kept, "a new node") == {"shop-db-1"}
        assert await nodes() == before
        await until(pauses, "a host that says so each time has no nodes made without end")
    finally:
        await whole.leave()
        await whole.stop()

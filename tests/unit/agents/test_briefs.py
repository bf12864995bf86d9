# SPDX-License-Identifier: AGPL-3.0-or-later
from __future__ import annotations

import asyncio
from unittest.mock import AsyncMock

from agents.spec import NodeSpec
from tests.unit.agents.documents import document, neighbours, operation
from tests.unit.agents.fake_driver import FakeDriver
from tests.unit.agents.test_participant import HEALTH, Stage
from tests.waiting import PATIENCE, until

NODE = "shop-app-3"
DB = {"db": {"ports": [{"protocol": "tcp", "port": 5432}], "nodes": [{"node": "shop-db-1", "address": "172.16.30.2"}]}}


class NeedsItsDatabase(FakeDriver):
    written: tuple[NodeSpec, ...] = ()

    async def neighbours(self, spec: NodeSpec) -> None:
        self.written += (spec,)
        self.unhealthy.clear()


async def test_a_node_that_starts_gets_new_neighbours_at_once_and_its_on_change_when_it_stands() -> None:
    stage = Stage(driver := NeedsItsDatabase())
    driver.unhealthy.add(NODE)
    health = {**HEALTH, "deadline": PATIENCE}
    spec = document(NODE, health=health, neighbours=neighbours(NODE, 4), onChange={"command": ["reload"]})
    tx = stage.tx("t2", operation([spec], admit={"nodes": [], "standby": [NODE]}))

    async def seems_up_to_date() -> bool:
        answer = await stage.participant.call("health", {}, AsyncMock())
        return answer["nodes"][NODE]["told"] in ("", NodeSpec.parse(spec).told)

    await stage.participant.call("brief", {"nodes": {NODE: {"tx": "t1", "dependencies": {}}}}, AsyncMock())
    starting = asyncio.create_task(stage.participant.prepare(tx))
    await until(lambda: driver.probes, "a health check")
    await stage.participant.call("brief", {"nodes": {NODE: {"tx": "t2", "dependencies": DB}}}, AsyncMock())
    await starting
    (written,) = driver.written
    assert (written.neighbours, written.on_change) == ({**neighbours(NODE, 5), "dependencies": DB}, None)

    await stage.commit(tx, "admit")
    assert not await seems_up_to_date()  # also if the database has gone again
    await stage.commit(stage.tx("t3", operation(neighbours={"files": {NODE: neighbours(NODE, 5)}})), "neighbours")
    assert await seems_up_to_date() and driver.written[-1].on_change is not None


async def test_nothing_is_kept_of_what_an_aborted_node_was_given() -> None:
    stage = Stage(driver := NeedsItsDatabase())
    tx = stage.tx("t1", operation([document(NODE, health=HEALTH)]))
    await stage.participant.call("brief", {"nodes": {NODE: {"tx": "t1", "dependencies": DB}}}, AsyncMock())
    await stage.participant.prepare(tx)
    await stage.participant.abort(tx)
    assert driver.written and not stage.participant._answers.briefs._written

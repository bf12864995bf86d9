# SPDX-License-Identifier: AGPL-3.0-or-later
"""What an agent tells of nodes that dial and get no answer."""

from __future__ import annotations

from unittest.mock import AsyncMock

import pytest

import schemas
from agents.dials import LOOKS, QUIET_SECONDS, TARGETS, Waits
from agents.driver import NodeError
from tests.unit.agents import test_participant
from tests.unit.agents.documents import neighbours, operation
from tests.unit.agents.test_participant import Stage

stage = test_participant.stage
DB = ("10.0.0.2", 5432)


def test_a_target_outlasts_pauses_and_a_scan_and_is_forgotten_in_the_end() -> None:
    waits = Waits()
    for _ in range(LOOKS):
        assert not waits.lasting()
        waits = waits.after([DB], 0).after([], 0)
    waits = waits.after([("10.0.0.3", port) for port in range(200)], 1)
    assert waits.lasting() == [DB] and len(waits.targets) == TARGETS
    assert not waits.after([], QUIET_SECONDS).lasting()


async def test_it_is_observed_but_not_of_the_next_node_of_that_name(
    stage: Stage, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(stage.driver, "unanswered", AsyncMock(return_value=[("fd00::2", port) for port in range(99)]))
    await stage.add("t1")
    for _ in range(LOOKS):
        await stage.participant.dials.look()
    seen = await stage.participant.observe()
    schemas.check("agent-observation", seen)
    assert len(seen["nodes"]["shop-app-3"]["unanswered"]) == TARGETS and not stage.events
    await stage.commit(stage.tx("t2", operation(stop={"nodes": ["shop-app-3"]})), "stop")
    await stage.add("t3")
    assert "unanswered" not in (await stage.participant.observe())["nodes"]["shop-app-3"]


async def test_a_kernel_that_does_not_tell_is_logged_once(
    stage: Stage, monkeypatch: pytest.MonkeyPatch, caplog: pytest.LogCaptureFixture
) -> None:
    monkeypatch.setattr(stage.driver, "unanswered", AsyncMock(side_effect=NodeError("no tcp_diag")))
    await stage.add("t1")
    for _ in range(2):
        await stage.participant.dials.look()
    assert caplog.text.count("no tcp_diag") == 1


async def test_where_a_node_listens_is_told_once_that_lasts(stage: Stage, monkeypatch: pytest.MonkeyPatch) -> None:
    many = frozenset(("::", port) for port in range(TARGETS + 1))
    looks = [frozenset(), *[frozenset({("0.0.0.0", 80), ("::", 80)})] * LOOKS, *[many] * LOOKS]
    monkeypatch.setattr(stage.driver, "listening", AsyncMock(side_effect=looks))
    await stage.add("t1")
    for number in range(len(looks)):
        await stage.participant.dials.look()
        seen = await stage.participant.observe()
        schemas.check("agent-observation", seen)
        assert seen["nodes"]["shop-app-3"].get("listening") == ([80] if number == LOOKS else None)


async def test_ports_that_only_its_own_address_has_are_told(stage: Stage, monkeypatch: pytest.MonkeyPatch) -> None:
    sockets = frozenset({("172.16.20.3", 80), ("172.16.20.3", 81), ("172.16.20.1", 81), ("0.0.0.0", 82)})
    monkeypatch.setattr(stage.driver, "listening", AsyncMock(return_value=sockets))
    await stage.add("t1")
    for _ in range(LOOKS):
        await stage.participant.dials.look()
    schemas.check("agent-observation", seen := await stage.participant.observe())
    assert seen["nodes"]["shop-app-3"]["ownAddressOnly"] == [80]


@pytest.mark.parametrize("address", ["10.0.0.2", "fd00::2"])
async def test_waits_for_a_neighbour_that_hung_do_not_count_once_it_has_gone(
    stage: Stage, monkeypatch: pytest.MonkeyPatch, address: str
) -> None:
    async def told_after(looks: int) -> set[str]:
        for _ in range(looks):
            await stage.participant.dials.look()
        return {one["address"] for one in (await stage.participant.observe())["nodes"]["shop-app-3"]["unanswered"]}

    def file(revision: int, *nodes: object) -> dict[str, object]:
        db = {"ports": [{"protocol": "tcp", "port": 5432}], "nodes": list(nodes)}
        return neighbours("shop-app-3", revision) | {"dependencies": {"db": db}}

    monkeypatch.setattr(stage.driver, "unanswered", AsyncMock(return_value=[(address, 5432), ("10.9.0.2", 1)]))
    await stage.add("t1", neighbours=file(1, {"node": "shop-db-1", "address": "10.0.0.2", "address6": "fd00::2"}))
    assert address in await told_after(LOOKS)
    await stage.commit(stage.tx("t2", operation(neighbours={"files": {"shop-app-3": file(2)}})), "neighbours")
    assert await told_after(1) == {"10.9.0.2"}
    assert address in await told_after(LOOKS), "it goes on dialling"

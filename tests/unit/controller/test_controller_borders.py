# SPDX-License-Identifier: AGPL-3.0-or-later
"""What `status` is told of the routers of borders."""

from __future__ import annotations

import asyncio
from unittest.mock import AsyncMock

import pytest

from controller.cables import borders
from tests.unit.controller import samples
from tests.unit.controller.participant_rig import Rig

pytest_plugins = ["tests.unit.controller.participant_rig"]


async def test_traffic_that_feigns_another_router_now_and_then_raises_no_alarm(
    rig: Rig, monkeypatch: pytest.MonkeyPatch
) -> None:
    await rig.carry_out(samples.shop())
    answers = ["other MAC", "silent", *["other MAC"] * 5, "answers"]
    monkeypatch.setattr(borders, "peer_of", AsyncMock(side_effect=answers))
    peers, alarms = rig.participant.peers, []
    for answer in answers:
        assert await peers.ask() == {"edge": answer}
        alarms.append(peers.known().get("edge") == "other MAC")
    assert alarms == [False] * 5 + [True, True, False]


async def test_who_asks_during_a_round_gets_its_answers(rig: Rig, monkeypatch: pytest.MonkeyPatch) -> None:
    await rig.carry_out(samples.shop())
    monkeypatch.setattr(borders, "peer_of", asked := AsyncMock(return_value="silent"))
    assert await asyncio.gather(*(rig.participant.peers.ask() for _ in range(3))) == [{"edge": "silent"}] * 3
    assert asked.await_count == 1

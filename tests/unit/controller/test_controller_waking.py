# SPDX-License-Identifier: AGPL-3.0-or-later
"""When first packets are told of, and when they are given back."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator
from ipaddress import IPv4Address

import pytest

from controller.answers.ends import UnknownEnd, both_ends
from controller.entries.flows import ETH_IPV4
from controller.intent.documents import parse_intent
from controller.intent.fabric import Document, Intent
from controller.switches.waking import HELD_FRAMES, HELD_SECONDS, REPEAT_SECONDS, Waker
from tests.unit.controller import samples
from tests.unit.controller.fake_switch import FakeSwitch

SERVICE, EDGE = "172.16.20.1", 201
FRAME = bytes(12) + ETH_IPV4.to_bytes(2) + bytes(16) + IPv4Address(SERVICE).packed


def intent(*slots: str) -> Intent:
    service = {"network": "shop/app", "address": SERVICE, "slots": slots, "wakes": True}
    documents = samples.shop() | {"service/shop/app": service}
    return parse_intent({key: Document(value, 1) for key, value in documents.items()})


ASLEEP, AWAKE = intent(), intent("shop-app-1")


class Rig:
    def __init__(self) -> None:
        self.decided, self.leads, self.now = ASLEEP, True, 0.0
        self.told: list[float] = []
        self.switch = FakeSwitch(1)
        self.waker = Waker(
            lambda: self.decided, lambda: self.leads, lambda topic, data: self.told.append(self.now), lambda: self.now
        )

    async def receive(self, frame: bytes = FRAME, port: int = EDGE) -> None:
        self.switch.listeners[ETH_IPV4](port, frame)
        await asyncio.sleep(0)
        await asyncio.sleep(0)

    async def apply(self, new: Intent) -> None:
        self.decided = new
        self.waker.applied(new)
        await asyncio.sleep(0)
        await asyncio.sleep(0)


@pytest.fixture
async def rig(monkeypatch: pytest.MonkeyPatch) -> AsyncIterator[Rig]:
    monkeypatch.setattr("controller.switches.waking.CACHE_SECONDS", 0)
    made = Rig()
    serving = asyncio.create_task(made.waker.serve("sw1", made.switch))
    await asyncio.sleep(0)
    yield made
    serving.cancel()


async def test_a_wish_is_told_once_a_second_and_at_once_after_each_sleep(rig: Rig) -> None:
    for now in (0, REPEAT_SECONDS / 2, REPEAT_SECONDS):
        rig.now = now
        await rig.receive()
    await rig.apply(AWAKE)
    await rig.apply(ASLEEP)
    await rig.receive()
    assert rig.told == [0, REPEAT_SECONDS, REPEAT_SECONDS]


async def test_a_frame_that_crosses_the_admission_waits_for_the_switches_only(rig: Rig) -> None:
    rig.decided = AWAKE
    await rig.receive()
    assert not rig.switch.given_back
    await rig.apply(AWAKE)
    await rig.receive()
    assert rig.switch.given_back == [(EDGE, FRAME)] * 2 and not rig.told


async def test_a_frame_that_crosses_the_withdrawal_waits_and_wakes(rig: Rig) -> None:
    await rig.apply(AWAKE)
    rig.decided = ASLEEP
    await rig.receive()
    await rig.apply(ASLEEP)
    assert rig.told and not rig.switch.given_back


@pytest.mark.parametrize(("seconds", "kept"), [(HELD_SECONDS, HELD_FRAMES), (HELD_SECONDS + 1, 0)])
async def test_frames_are_bounded_in_number_and_age(rig: Rig, seconds: float, kept: int) -> None:
    for _ in range(2 * HELD_FRAMES):
        await rig.receive()
    rig.now = seconds
    await rig.apply(AWAKE)
    assert len(rig.switch.given_back) == kept


async def test_what_foreign_entries_send_or_a_follower_gets_wakes_nobody(rig: Rig) -> None:
    await rig.receive(FRAME[:-1])
    await rig.receive(FRAME[:-1] + b"\x09")
    await rig.receive(port=77)
    rig.leads = False
    await rig.receive()
    await rig.apply(AWAKE)
    assert not rig.told and not rig.switch.given_back


def test_a_path_to_a_sleeping_network_says_so() -> None:
    assert "sleeps" in str(both_ends(ASLEEP, "edge", "shop/app")[1].note)
    with pytest.raises(UnknownEnd, match="sleeps"):
        both_ends(ASLEEP, "edge", SERVICE)

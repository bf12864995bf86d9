# SPDX-License-Identifier: AGPL-3.0-or-later
"""Whether anything comes from a host, on switches that count."""

from __future__ import annotations

from dataclasses import dataclass, replace
from typing import Any, cast

import pytest

from controller.cables import hearing
from controller.switches.ports import PortCounters
from controller.switches.switches import Switches
from tests.unit.controller import samples
from tests.unit.controller.fake_switch import FakeSwitch

NOTHING = PortCounters(1, 7, 0, 0, 0, 0, 0, 0, 0, 1.0)


@dataclass
class Connection:
    channel: FakeSwitch


class Connected:
    """Stands for the switches; those without a channel are away."""

    def __init__(self, channels: dict[str, FakeSwitch]) -> None:
        self._channels = channels

    def connection(self, name: str) -> Connection | None:
        channel = self._channels.get(name)
        return None if channel is None else Connection(channel)


@pytest.fixture(autouse=True)
def _no_pause(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(hearing, "PAUSE", 0.0)


async def ask(channels: dict[str, FakeSwitch], host: str = "h1") -> bool | None:
    intent = samples.compiled(samples.shop()).intent
    return (await hearing.heard(cast(Switches, Connected(channels)), intent, host))[0]


async def test_a_host_from_which_nothing_comes_is_deaf_after_three_questions() -> None:
    switch = FakeSwitch(1)
    switch.counted = {1: NOTHING}
    assert await ask({"sw1": switch}) is False
    ports, frames = zip(*switch.packets, strict=True)
    assert set(ports) == {1} and len(frames) % hearing.ROUNDS == 0
    assert all(frame[12:14] == b"\x08\x00" and len(frame) == 60 for frame in frames)
    header, echo = frames[0][14:34], frames[0][34:42]
    assert hearing._checksum(header) == hearing._checksum(echo) == b"\0\0", "a kernel would drop it"


async def test_one_packet_proves_that_somebody_is_there(monkeypatch: pytest.MonkeyPatch) -> None:
    switch = FakeSwitch(1)
    switch.counted = {1: NOTHING}

    async def answered(packets: Any) -> None:
        switch.counted = {1: replace(NOTHING, rx_packets=8)}

    monkeypatch.setattr(switch, "send_packets", answered)
    assert await ask({"sw1": switch}) is True


async def test_where_nobody_can_be_asked_nobody_knows() -> None:
    assert await ask({}) is None
    assert await ask({"sw1": FakeSwitch(1)}, "h9") is None


async def test_a_switch_that_may_have_the_answer_and_is_away_is_named() -> None:
    switch, intent = FakeSwitch(1), samples.compiled(samples.shop()).intent
    switch.counted = {1: NOTHING}
    assert await hearing.heard(cast(Switches, Connected({"sw2": switch})), intent, "h1") == (False, ["sw1"])

# SPDX-License-Identifier: AGPL-3.0-or-later
"""Rates of one switch, from its readings."""

from __future__ import annotations

from types import SimpleNamespace
from typing import Any

from controller.answers.traffic import Window
from controller.switches.channel import CountedEntry


def read(window: Window, now: float, **octets: int) -> None:
    """Entries of one policy by their keys, with a packet for each 100 bytes."""
    entries: list[Any] = [SimpleNamespace(key=key) for key in octets]
    window.add(now, [("p", CountedEntry(one, octets[one.key] // 100, octets[one.key], 0)) for one in entries], (), 10)


def test_what_was_counted_before_the_first_reading_is_no_rate() -> None:
    read(window := Window(), 0, a=10**9)
    assert window.seconds == 0
    read(window, 2, a=10**9 + 1000)
    assert window.rate("p") == (4000, 5) and window.rate("other") == (0, 0)


def test_entries_that_come_go_or_begin_anew_make_no_leap() -> None:
    read(window := Window(), 0, stays=5000, goes=9000, restarts=9000)
    read(window, 1, stays=5100, comes=100, restarts=100)
    assert window.rate("p") == (2400, 3)


def test_the_mean_is_of_the_last_seconds_and_of_none_before_a_pause() -> None:
    window = Window()
    for second in range(0, 30, 2):
        read(window, second, a=1000 * min(second, 20))
    assert (window.seconds, window.rate("p")) == (8, (0, 0))
    read(window, 100, a=10**6)
    assert window.seconds == 0

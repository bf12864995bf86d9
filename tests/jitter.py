# SPDX-License-Identifier: AGPL-3.0-or-later
"""`pytest --jitter SEED`: a slow disk and a processor that is away, so that a rare order of events becomes common.

It acts on the event loops of the test's own process, not on programs that a test starts.
"""

from __future__ import annotations

import asyncio
import random
import time
from collections.abc import Callable, Iterator
from typing import Any

import pytest

#: Seconds that work in a thread (a sync of a store or journal) takes longer, and how often each is drawn.
DELAYS, WEIGHTS = (0.0, 0.01, 0.06, 0.7), (60, 25, 13, 2)
#: Seconds for which a loop stands still, and the mean of those between two such times.
STALL, BETWEEN_STALLS = 0.7, 3.0


def pytest_addoption(parser: pytest.Parser) -> None:
    parser.addoption("--jitter", metavar="SEED", help="delay threads and stall event loops at random, to find races")


@pytest.fixture(autouse=True)
def _jitter(request: pytest.FixtureRequest) -> Iterator[None]:
    if (seed := request.config.getoption("jitter")) is None:
        yield
        return
    chance = random.Random(f"{seed} {request.node.nodeid}")
    in_thread = asyncio.BaseEventLoop.run_in_executor
    turn = asyncio.BaseEventLoop._run_once  # type: ignore[attr-defined]
    due = time.monotonic() + chance.expovariate(1 / BETWEEN_STALLS)

    def delayed(loop: asyncio.BaseEventLoop, executor: Any, work: Callable[..., Any], *arguments: Any) -> Any:
        (seconds,) = chance.choices(DELAYS, WEIGHTS)

        def slowly() -> Any:
            time.sleep(seconds)
            return work(*arguments)

        return in_thread(loop, executor, slowly)

    def stalled(loop: asyncio.BaseEventLoop) -> None:
        nonlocal due
        if time.monotonic() > due:
            time.sleep(STALL)
            due = time.monotonic() + chance.expovariate(1 / BETWEEN_STALLS)
        turn(loop)

    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(asyncio.BaseEventLoop, "run_in_executor", delayed)
        patch.setattr(asyncio.BaseEventLoop, "_run_once", stalled)
        yield

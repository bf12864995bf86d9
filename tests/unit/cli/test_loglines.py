# SPDX-License-Identifier: AGPL-3.0-or-later
"""Lines of a log that is followed."""

from __future__ import annotations

from contextlib import nullcontext
from unittest.mock import AsyncMock, Mock

import pytest

from odyssey.cli.loglines import Choice, NodeLog


@pytest.mark.parametrize(
    ("sent", "printed"),
    [
        pytest.param(["1 a\n", "2 b\n", "3 c\n", "2 b\n", "3 c\n", "4 c\n"], ["a", "b", "c", "c"], id="rotation"),
        pytest.param(["1 a", "1 a", "1 b\n", "1 a", "1 b\n", "2 c\n"], ["aab", "c"], id="long line"),
        pytest.param(["5 a\n", "1 a\n", "1 b\n"], ["a", "a", "b"], id="clock set back"),
    ],
)
async def test_each_line_comes_once(sent: list[str], printed: list[str]) -> None:
    frames = [b"\1\0\0\0" + len(one).to_bytes(4, "big") + one.encode() for one in sent]
    stream = Mock(read=AsyncMock(side_effect=[*frames, b""]), result=AsyncMock(return_value={}))
    log = NodeLog(Mock(stream=lambda *_: nullcontext(stream)), "shop-app-1")
    assert [line.text async for line in log.coming(Choice())] == printed

# SPDX-License-Identifier: AGPL-3.0-or-later
"""The cluster moves on while `status` asks its members."""

from __future__ import annotations

from pathlib import Path
from unittest.mock import AsyncMock, MagicMock

from odyssey.api.alarms import Alarms
from odyssey.model.snapshot import Snapshot


async def test_a_node_whose_transaction_finishes_meanwhile_is_not_judged_by_an_answer_from_before(
    tmp_path: Path,
) -> None:
    view, other = MagicMock(documents={}, state=Snapshot), MagicMock()
    view.held.return_value = frozenset({"node/shop-app-5"})

    def finishes(*_: object) -> dict[str, object]:
        view.held.return_value = frozenset()
        return {}

    questions = AsyncMock(present=lambda: {"controller"}, told=AsyncMock(side_effect=finishes))
    alarms = Alarms(view, questions, other, other, other, other, other, other, other, tmp_path, 0)
    assert (await alarms.look()).held == {"node/shop-app-5"}

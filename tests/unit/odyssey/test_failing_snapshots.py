# SPDX-License-Identifier: AGPL-3.0-or-later
"""A shared log that cannot be trimmed is told."""

from __future__ import annotations

from unittest.mock import AsyncMock, MagicMock, Mock

from odyssey.api.orchestrators import Orchestrators
from odyssey.config import StoreSettings
from odyssey.state.shared.database import RefusedError
from odyssey.state.shared.store import SharedStore


async def test_the_second_failure_in_a_row_is_an_alarm_until_a_snapshot_is_written() -> None:
    denied = RefusedError("permission denied")
    store = SharedStore(Mock(save=AsyncMock(side_effect=[denied, denied, None, denied])), StoreSettings())
    orchestrators = Orchestrators(MagicMock(store=store, shared=False), MagicMock(), Mock())
    for told in ([], ["snapshots of the store fail, so its log grows: permission denied"], [], []):
        await store._log.save()
        assert [alarm.text for alarm in orchestrators.alarms()] == told

# SPDX-License-Identifier: AGPL-3.0-or-later
"""A transaction may outlast its step, where a participant is away."""

from __future__ import annotations

from unittest.mock import AsyncMock, MagicMock

from odyssey.orchestrator.steps import StepRunner


async def test_what_is_heard_after_a_step_has_ended_is_no_progress_of_the_call() -> None:
    hub, progress, other = AsyncMock(), MagicMock(), MagicMock()
    await StepRunner(hub, other, other, other, AsyncMock(), other, 0.1).transact("up.1", 2, other, progress)
    progress.reset_mock()
    _, hear, _ = hub.execute.call_args.args
    hear(MagicMock(kind="aborted", participant="h2"))
    progress.assert_not_called()

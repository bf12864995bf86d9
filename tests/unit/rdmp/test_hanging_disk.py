# SPDX-License-Identifier: AGPL-3.0-or-later
"""A disk that hangs gives no error, and its daemon goes on answering."""

from __future__ import annotations

import asyncio
import threading
import time
from pathlib import Path
from types import SimpleNamespace

import pytest

import schemas
from odyssey.model.resource_alarms import disk_alarm
from rdmp.journal import Journal
from rdmp.runner import ParticipantRunner
from rdmp.tls import Identity
from tests.integration.rdmp_support import Recorder
from tests.unit.agents.test_participant import ignored
from tests.waiting import PATIENCE


async def test_a_write_that_does_not_end_is_told_until_it_ends(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    journal, begun, thawed = Journal(tmp_path / "journal"), threading.Event(), threading.Event()
    runner = ParticipantRunner(Recorder(), journal, Identity("test", "agent", "h1"), (), None)

    async def hangs_after(seconds: float) -> bool:
        monkeypatch.setattr("rdmp.groupcommit.time", SimpleNamespace(monotonic=lambda: time.monotonic() + seconds))
        vitals = await runner.answer("vitals", {}, ignored)
        assert schemas.valid("agent-answers#/properties/vitals", vitals)
        return any("the disk of h1 hangs" in alarm.text for alarm in disk_alarm("h1", vitals["disk"]))

    def frozen(_: object) -> None:
        begun.set()
        thawed.wait(PATIENCE)

    await journal.open()
    write = asyncio.create_task(journal.file.run(frozen))
    await asyncio.to_thread(begun.wait, PATIENCE)
    told = await hangs_after(60)
    thawed.set()
    await write
    await journal.close()
    assert told and not await hangs_after(120)

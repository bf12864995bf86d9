# SPDX-License-Identifier: AGPL-3.0-or-later
"""Fixtures of the audit log."""

from collections.abc import AsyncIterator
from pathlib import Path

import pytest

from tests.unit.audit.site import Site


@pytest.fixture
async def site(tmp_path: Path) -> AsyncIterator[Site]:
    made = Site(tmp_path)
    await made.store.open()
    yield made
    await made.store.close()

# SPDX-License-Identifier: AGPL-3.0-or-later
"""What the opening of a shared store refuses or gets over; no server is needed."""

from __future__ import annotations

from pathlib import Path
from unittest import mock

import pytest

from odyssey.config import StoreSettings
from odyssey.state.shared.database import AwayError, Entry, Position
from odyssey.state.shared.log import Log
from odyssey.state.shared.replica import EMPTY
from odyssey.state.shared.store import SharedStore
from rdmp.settings import ConfigError
from tests.integration.stores import Stores


@pytest.mark.parametrize(
    ("wrong", "refusal"),
    [
        ("postgresql://odyssey:secret@db1/odyssey", "holds a password"),
        ("postgresql://db1/odyssey?user=odyssey&password=secret", "holds a password"),
        ("mongodb://db1/odyssey?tls=true;password=secret", "holds a password"),
        ("postgresql://db1/odyssey?colour=red", "colour"),
        ("mongodb://db1/?replicaSet=rs0", "database"),
        ("mongodb://db1/odyssey?replicaSett=rs0", "Unknown option"),
        ("mongodb://odyssey@db1/odyssey", "name a password_file"),
        ("postgresql://db1/odyssey?sslrootcert=/no/ca.pem", "/no/ca.pem cannot be read"),
        ("nosuch://db1/odyssey", r"must begin with one of postgresql://, .*mongodb\+srv://"),
    ],
)
async def test_a_wrong_url_is_refused_at_once(tmp_path: Path, wrong: str, refusal: str) -> None:
    with pytest.raises(ConfigError, match=refusal) as caught:
        await Stores(tmp_path, wrong).opened()
    assert "secret" not in str(caught.value)


async def test_a_password_that_others_may_read_is_refused(tmp_path: Path) -> None:
    (file := tmp_path / "password").touch()
    file.chmod(0o640)
    with pytest.raises(ConfigError, match="chmod 600"):
        await Stores(tmp_path, "postgresql://db1/odyssey", password_file=file).opened()


async def test_entries_that_are_too_large_for_one_request_are_read_one_by_one() -> None:
    first = Entry.after(Position(), EMPTY)
    written = [first, Entry.after(first.position, EMPTY)]

    async def entries(first: int, limit: int) -> list[Entry]:
        if limit > 1:
            raise AwayError("timed out")
        return written[first - 1 : first]

    log = Log(mock.Mock(head=mock.AsyncMock(return_value=written[-1].position), entries=entries), 0.0)
    with pytest.raises(AwayError):
        await log.catch_up()
    await log.catch_up()
    assert log.position == written[-1].position


async def test_a_store_with_such_entries_opens_at_the_first_try() -> None:
    """An import tries only once."""
    only = Entry.after(Position(), EMPTY)

    async def entries(first: int, limit: int) -> list[Entry]:
        if limit > 1:
            raise AwayError("timed out")
        return [only]

    database = mock.AsyncMock(entries=entries)
    database.head.return_value, database.load.return_value = only.position, None
    await SharedStore(database, StoreSettings()).open()

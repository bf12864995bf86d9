# SPDX-License-Identifier: AGPL-3.0-or-later
"""A half of a copy or of an input does not pass for the whole."""

from __future__ import annotations

import asyncio
import errno
import io
import tarfile
from pathlib import Path
from types import SimpleNamespace
from unittest.mock import AsyncMock, Mock

import pytest

from odyssey.cli.archives import pack, unpack
from odyssey.cli.exits import Failure
from odyssey.cli.pipes import feed
from tests.waiting import until


@pytest.mark.parametrize("before", [{}, {"dump": "of yesterday"}])
def test_a_file_that_breaks_off_leaves_what_was_there(tmp_path: Path, before: dict[str, str]) -> None:
    for name, text in before.items():
        (tmp_path / name).write_text(text)
    member = tarfile.TarInfo("dump")
    member.size = 200_000
    half = io.BytesIO(member.tobuf() + bytes(100_000))
    with tarfile.open(fileobj=half, mode="r|") as archive, pytest.raises(tarfile.ReadError):
        list(unpack(archive, "/dump", str(tmp_path)))
    assert {one.name: one.read_text() for one in tmp_path.iterdir()} == before


def test_a_file_that_shrinks_while_it_is_sent_is_told(tmp_path: Path) -> None:
    (file := tmp_path / "dump").write_bytes(bytes(200_000))
    node = Mock(write=lambda _: file.write_bytes(b""))
    with tarfile.open(fileobj=node, mode="w|") as archive, pytest.raises(Failure, match=r"cannot read all of .*/dump"):
        pack(str(file), "/dump", "nothing", archive)


async def fed(monkeypatch: pytest.MonkeyPatch, *reads: bytes | OSError) -> bytes:
    """What a stream has got when it is told the end, if reading the input gives these in turn."""
    monkeypatch.setattr("odyssey.cli.pipes.os", SimpleNamespace(read=Mock(side_effect=reads)))
    monkeypatch.setattr("odyssey.cli.pipes.select", Mock())
    stream, end = AsyncMock(), Mock()
    feed(stream, end)
    await until(lambda: end.called)
    return b"".join(call.args[0] for call in stream.write.call_args_list)


async def test_a_pause_of_an_input_that_does_not_block_is_not_its_end(monkeypatch: pytest.MonkeyPatch) -> None:
    assert await fed(monkeypatch, b"delete ", BlockingIOError(), b"where", b"") == b"delete where"


async def test_the_input_that_nohup_gives_is_empty(monkeypatch: pytest.MonkeyPatch) -> None:
    assert await fed(monkeypatch, OSError(errno.EBADF, "Bad file descriptor")) == b""


async def test_an_input_that_fails_interrupts_the_command(
    monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    with pytest.raises(asyncio.CancelledError):
        await asyncio.create_task(fed(monkeypatch, b"delete ", OSError(errno.ESTALE, "Stale file handle")))
    assert "cannot read the input: Stale file handle" in capsys.readouterr().err

# SPDX-License-Identifier: AGPL-3.0-or-later
"""A half of a copy or of an input does not pass for the whole."""

from __future__ import annotations

import errno
import io
import os
import tarfile
from pathlib import Path
from types import SimpleNamespace
from unittest.mock import AsyncMock, Mock

import pytest

from odyssey.cli.archives import pack, unpack
from odyssey.cli.exits import Failure
from odyssey.cli.pipes import converse, feed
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


def test_no_file_takes_the_place_of_a_device_or_a_pipe(tmp_path: Path) -> None:
    os.mkfifo(pipe := tmp_path / "null")
    whole = io.BytesIO(tarfile.TarInfo("dump").tobuf() + bytes(1024))
    with tarfile.open(fileobj=whole, mode="r|") as archive, pytest.raises(Failure, match="no file or directory"):
        list(unpack(archive, "/dump", str(pipe)))
    assert pipe.is_fifo()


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


def test_an_input_that_fails_is_the_failure_of_the_command(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("odyssey.cli.pipes.Client.connect", AsyncMock())
    stale = OSError(errno.ESTALE, "Stale file handle")
    with pytest.raises((Failure, KeyboardInterrupt), match="cannot read the input: Stale file handle"):
        converse(Mock(endpoints=[]), lambda _: fed(monkeypatch, b"delete ", stale))

# SPDX-License-Identifier: AGPL-3.0-or-later
"""The way to one switch, which our requests share with os-ken's handshake and echoes."""

from __future__ import annotations

import asyncio
import contextlib
from collections.abc import Iterable

from controller.openflow.wire import CHUNK_BYTES, HEADER


class Outlet:
    """Writes whole OpenFlow messages only, so that those of two senders never mix.

    A switch that takes nothing for ``patience`` seconds is given up.
    """

    def __init__(self, writer: asyncio.StreamWriter, patience: float) -> None:
        self._writer = writer
        self._patience = patience
        self._turn = asyncio.Lock()

    async def send(self, pieces: Iterable[bytes]) -> None:
        """Send pieces of whole messages, after those of earlier calls.  Raises OSError if the connection has ended."""
        async with self._turn:
            gathered = b""
            for piece in pieces:
                gathered += piece
                if len(gathered) >= CHUNK_BYTES:
                    await self._write(gathered)
                    gathered = b""
                    await asyncio.sleep(0)  # pieces are encoded as they are asked for: others get a turn
            await self._write(gathered)

    async def relay(self, reader: asyncio.StreamReader) -> None:
        """Send what os-ken writes until the end of its stream, then end the connection."""
        try:
            with contextlib.suppress(OSError, asyncio.IncompleteReadError):
                while True:
                    head = await reader.readexactly(HEADER.size)
                    _, _, length, _ = HEADER.unpack(head)
                    await self._write(head + await reader.readexactly(length - HEADER.size))
        finally:
            self._writer.close()

    async def _write(self, messages: bytes) -> None:
        try:
            async with asyncio.timeout(self._patience):
                await self._writer.drain()  # first: who is cancelled here leaves nothing in the buffer
        except TimeoutError:
            self._writer.transport.abort()
            raise
        if self._writer.is_closing():
            raise ConnectionResetError("the connection is closed")
        self._writer.write(messages)

# SPDX-License-Identifier: AGPL-3.0-or-later
"""Ships audit records to a log server: RFC 5424 messages in RFC 5425 frames, at least once.

Syslog acknowledges nothing, and a write only reaches socket buffers. But a server answers the end of a connection
after it has read all before it (RFC 5425, 4.4), so each batch has a connection of its own. A second one, opened before
and ended a moment after, shows that the server did not end the first because it was stopping, and had time to write.
"""

from __future__ import annotations

import asyncio
import contextlib
import logging
import re
import ssl
import time
from collections.abc import AsyncIterator

from odyssey.config import AuditSettings
from odyssey.state.chain import AuditRow
from odyssey.state.store import Outage, Set, Store, StoreError
from rdmp.tls import TlsFiles

SHIPPED = "audit/shipped"
BATCH = 1000
LOOK_SECONDS = 0.5
SETTLE_SECONDS = 1.0
"""How long a server has to outlive a batch."""
BATCH_SECONDS = 15.0
RETRY_SECONDS = 3.0
_PRIORITY = 13 * 8 + 6
"""Facility "log audit", severity "informational" (RFC 5424, 6.2.1)."""
_TIME = re.compile(r'"time":"([0-9T:.-]{26}Z)"')
_log = logging.getLogger(__name__)


class Shipper:
    """Reads from the store behind everybody else: no commit waits for it, and nothing piles up in memory."""

    def __init__(self, store: Store, settings: AuditSettings, name: str, own: TlsFiles) -> None:
        assert settings.syslog is not None
        self.server = settings.syslog
        self._store = store
        self._host = re.sub(r"[^!-~]", "_", name)
        cert, key = settings.syslog_cert, settings.syslog_key
        self._files = TlsFiles(cert or own.cert, key or cert or own.key, settings.syslog_ca or own.ca)
        self.shipped = 0
        self.outage: Outage | None = None

    async def _load(self) -> None:
        """Go on where the last leader was. Another server gets all that the store has."""
        found = await self._store.get(SHIPPED)
        if found is not None and found.value.get("to") == str(self.server) and isinstance(found.value.get("n"), int):
            self.shipped = found.value["n"]

    async def run(self) -> None:
        """Ship until cancelled."""
        while True:
            try:
                pause = 0.0 if await self.ship() else LOOK_SECONDS
            except StoreError as error:  # the store tells of that itself
                _log.debug("audit records cannot be read now: %s", error)
                pause = RETRY_SECONDS
            except (OSError, ValueError) as error:
                late = isinstance(error, TimeoutError)
                reason = f"not read within {BATCH_SECONDS:g} s" if late else str(error) or type(error).__name__
                if self.outage is None:
                    _log.warning("audit records do not reach %s, and are sent again: %s", self.server, reason)
                self.outage = Outage(self.outage.since if self.outage else time.time(), reason)
                pause = RETRY_SECONDS
            await asyncio.sleep(pause)

    async def ship(self) -> bool:
        """Ship one batch; False if there was none. Raises OSError and StoreError."""
        if not self.shipped:
            await self._load()
        head = await self._store.audit_head()
        if self.shipped > head.n:  # the log was set back
            self.shipped = 0
        rows = await self._store.audit(self.shipped, BATCH) if self.shipped < head.n else ()
        if not (rows := [row for row in rows if row.n <= head.n]):
            return False
        context = await asyncio.to_thread(self._context)
        async with asyncio.timeout(BATCH_SECONDS), self._connection(context):
            async with self._connection(context) as writer:
                writer.write(b"".join(map(self._frame, rows)))
                await writer.drain()
            await asyncio.sleep(SETTLE_SECONDS)
        self.shipped, self.outage = rows[-1].n, None
        await self._store.commit(Set(SHIPPED, {"n": self.shipped, "to": str(self.server)}), durable=False)
        return True

    @contextlib.asynccontextmanager
    async def _connection(self, context: ssl.SSLContext) -> AsyncIterator[asyncio.StreamWriter]:
        """Raises OSError unless we end it first, and the server follows."""
        reader, writer = await asyncio.open_connection(self.server.host, self.server.port, ssl=context)
        try:
            yield writer
            if reader.at_eof() or writer.is_closing():
                raise reader.exception() or ConnectionError("it ended the connection; does it accept our certificate?")
            writer.close()
            await writer.wait_closed()
        except BaseException:
            writer.transport.abort()
            raise

    def _context(self) -> ssl.SSLContext:
        """Made anew each time: certificates are renewed."""
        files = self._files
        try:
            context = ssl.create_default_context(cafile=files.ca)
            context.load_cert_chain(files.cert, files.key, password="")
        except OSError as error:
            raise OSError(f"cannot use {files.ca}, {files.cert} and {files.key}: {error}") from error
        context.hostname_checks_common_name = False  # else a member that is called like the server could pose as it
        return context

    def _frame(self, row: AuditRow) -> bytes:
        when = found[1] if (found := _TIME.search(row.text)) else "-"
        message = f"<{_PRIORITY}>1 {when} {self._host} odysseyd - audit - {row.text}".encode(errors="replace")
        return b"%d %s" % (len(message), message)

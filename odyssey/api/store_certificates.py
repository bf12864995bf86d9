# SPDX-License-Identifier: AGPL-3.0-or-later
"""When the certificates end on which the way to the store's database rests.

Open connections outlive them. So without a warning the store would be away at the next failover or restart.
"""

from __future__ import annotations

import asyncio
import contextlib
import logging
import ssl
import struct
import time
from collections.abc import Sequence
from pathlib import Path
from urllib.parse import unquote, urlsplit

from cryptography import x509

from odyssey.config import StoreSettings
from odyssey.model.alarm import URGENCY, Alarm
from odyssey.state.opening import TLS_FILES
from rdmp.tls import OVERDUE, days_left

_log = logging.getLogger(__name__)
LOOK_SECONDS = 3600.0
"""Between two looks, for a database may log each as a client that gave up."""
AGAIN_SECONDS = 60.0
"""The same while there is an alarm, so that it ends soon after a renewal."""
_SSL_REQUEST = struct.pack("!II", 8, 80877103)  # PostgreSQL's protocol, "SSL Session Encryption"
_SERVERS = {"postgresql": (5432, _SSL_REQUEST), "postgres": (5432, _SSL_REQUEST), "mongodb": (27017, b"")}
_PLAIN = ("sslmode=disable", "tls=false", "ssl=false")


class StoreCertificates:
    """Those in the files that the URL names, and those that its servers show."""

    def __init__(self, settings: StoreSettings) -> None:
        self._url, self._timeout = settings.url or "", settings.timeout
        self._alarms: list[Alarm] = []

    def alarms(self) -> Sequence[Alarm]:
        """One for each that was near its end at the last look."""
        return self._alarms

    async def watch(self) -> None:
        """Look for ever."""
        while True:
            await self.look()
            await asyncio.sleep(AGAIN_SECONDS if self._alarms else LOOK_SECONDS)

    async def look(self) -> None:
        """A file that cannot be read is left out: the store tells of that itself."""
        found = []
        for option, file in TLS_FILES.findall(self._url):
            with contextlib.suppress(OSError, ValueError, x509.InvalidVersion):
                chain = x509.load_pem_x509_certificates((path := Path(unquote(file))).read_bytes())
                if option.lower() in ("sslrootcert", "tlscafile"):  # any of several CAs may be the one in use
                    chain.sort(key=lambda one: one.not_valid_after_utc, reverse=True)
                found += _alarm(chain[0], str(path), "put a new one there")
        scheme, _, rest = self._url.partition("://")
        if scheme in _SERVERS and not any(option in rest for option in _PLAIN):
            for server in rest.partition("?")[0].partition("/")[0].rpartition("@")[2].split(","):
                try:
                    if urlsplit(f"//{server}").hostname:  # else it would be some server of this machine
                        shown = await asyncio.wait_for(_shown(server, *_SERVERS[scheme]), self._timeout)
                        found += _alarm(shown, server, "renew it, and let the server load it")
                except Exception as error:  # whoever answers is not verified, and may show anything
                    _log.warning("the certificate of %s cannot be read, so nothing tells its end: %r", server, error)
        self._alarms = found


def _alarm(certificate: x509.Certificate, where: str, remedy: str) -> list[Alarm]:
    """One that lives for days is renewed by a program, and is told only when that is late."""
    begins, ends, now = certificate.not_valid_before_utc, certificate.not_valid_after_utc, time.time()
    if now < (begins + OVERDUE * (ends - begins)).timestamp() or (days := days_left(ends.timestamp(), now)) is None:
        return []
    when = f"{'ends' if days else 'ended'} on {ends:%Y-%m-%d %H:%M} UTC"
    text = f"the certificate at {where} {when}; new connections to the store's database need it"
    return [Alarm(URGENCY[days], f"certificate/store/{where}", text, remedy)]


async def _shown(server: str, port: int, request: bytes) -> x509.Certificate:
    """The certificate of HOST[:PORT]. It is not verified, or one that has ended could not be read; no login follows."""
    context, where = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT), urlsplit(f"//{server}")
    context.check_hostname, context.verify_mode = False, ssl.CERT_NONE
    reader, writer = await asyncio.open_connection(where.hostname, where.port or port)
    with contextlib.closing(writer):
        writer.write(request)
        if request and await reader.readexactly(1) != b"S":
            raise ValueError("it has no TLS")
        await writer.start_tls(context, server_hostname=where.hostname)
        return x509.load_der_x509_certificate(writer.get_extra_info("ssl_object").getpeercert(binary_form=True))

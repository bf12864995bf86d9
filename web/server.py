# SPDX-License-Identifier: AGPL-3.0-or-later
"""uvicorn with what it lacks for standing in a network by itself: limits on connections, and files that change."""

from __future__ import annotations

import asyncio
import contextlib
import os
import socket
import ssl
import stat
from collections import Counter
from collections.abc import Iterator
from typing import Any

import uvicorn
from starlette.types import ASGIApp
from uvicorn.protocols.http.h11_impl import H11Protocol

from rdmp.contexts import Reloading
from rdmp.enrolment import pki_files
from rdmp.tls import IdentityError, TlsFiles
from web.config import Config
from web.routes import HEADERS

STOP_SECONDS = 3
"""For requests that are in work when the daemon is to stop."""
_INHERITED = 3  # SD_LISTEN_FDS_START


def shown(config: Config) -> TlsFiles:
    """The files that browsers are shown; nobody is asked for a certificate, so there is no CA."""
    own = pki_files(config.pki_dir)
    certificate = config.certificate or own.cert
    return TlsFiles(certificate, config.key or own.key, certificate)


def context(files: TlsFiles) -> ssl.SSLContext:
    """TLS 1.3. Raises IdentityError, OSError."""
    if (mode := stat.S_IMODE(files.key.stat().st_mode)) & 0o007:  # a group may: Debian's ssl-cert is one
        raise IdentityError(f"{files.key} has mode {mode:04o}: everybody may read the key; chmod o= {files.key}")
    made = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    made.minimum_version = ssl.TLSVersion.TLSv1_3
    try:
        made.load_cert_chain(files.cert, files.key, password=b"")
    except OSError as error:
        remedy = "name a certificate in PEM and its key without a password, which this user may read"
        raise IdentityError(f"cannot use {files.cert} and {files.key} for browsers: {error}; {remedy}") from error
    return made


def listening(config: Config) -> socket.socket:
    """The socket that the service manager hands in (sd_listen_fds(3)), else one on `listen`. Raises OSError."""
    if os.environ.get("LISTEN_PID") == str(os.getpid()):
        return socket.socket(fileno=_INHERITED)
    host, port = config.listen
    try:
        if ":" in host:
            return socket.create_server((host, port), family=socket.AF_INET6, dualstack_ipv6=host == "::")
        return socket.create_server((host, port))
    except OSError as error:
        raise OSError(f"listen: cannot listen on {host}:{port}: {os.strerror(error.errno or 0)}") from error


class Server(uvicorn.Server):
    """Ends when `should_exit` is set."""

    def __init__(self, config: Config, application: ASGIApp) -> None:
        """Raises IdentityError, OSError."""
        newest = Reloading(shown(config), context)
        first = context(shown(config))
        first.sni_callback = lambda connection, *_: setattr(connection, "context", newest.now())
        options = uvicorn.Config(
            application, http=_bounded(config), ws="none", lifespan="off", ssl_context_factory=lambda *_: first,
            headers=HEADERS, server_header=False, proxy_headers=False, log_config=None, access_log=False,
            log_level="error", timeout_graceful_shutdown=STOP_SECONDS,
        )  # fmt: skip
        super().__init__(options)

    @contextlib.contextmanager
    def capture_signals(self) -> Iterator[None]:
        """They are the daemon's."""
        yield


def _bounded(config: Config) -> type[H11Protocol]:
    """By itself uvicorn keeps any number of connections, and for ever one that sends slowly or nothing."""
    addresses: Counter[str] = Counter()

    class Bounded(H11Protocol):
        _deadline: asyncio.TimerHandle

        def connection_made(self, transport: Any) -> None:
            super().connection_made(transport)
            # asyncio does so only for sockets that name their protocol; without it each answer waits 40 ms for an ACK.
            with contextlib.suppress(OSError):
                transport.get_extra_info("socket").setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
            self._from = Counter([self.client[0] if self.client else ""])
            addresses.update(self._from)
            crowded = any(addresses[one] > config.connections_per_address for one in self._from)
            full = crowded or addresses.total() > config.connections
            self._deadline = self.loop.call_later(0 if full else config.request_seconds, transport.abort)

        def on_response_complete(self) -> None:
            self._deadline.cancel()
            self._deadline = self.loop.call_later(config.request_seconds, self.transport.abort)
            super().on_response_complete()

        def connection_lost(self, exc: Exception | None) -> None:
            nonlocal addresses
            addresses -= self._from
            self._deadline.cancel()
            super().connection_lost(exc)

    return Bounded

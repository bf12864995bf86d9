# SPDX-License-Identifier: AGPL-3.0-or-later
"""Serves metrics over HTTP: plain on the loopback, with mutual TLS everywhere else.

prometheus_client's own server shakes hands in the thread that accepts, so one silent client would stop it, and takes
every certificate of the CA.
"""

from __future__ import annotations

import asyncio
import contextlib
import ipaddress
import itertools
import logging
import resource
import ssl
import threading
import time
from collections.abc import AsyncIterator, Callable, Coroutine, Iterable, Iterator
from pathlib import Path
from typing import Any
from wsgiref.simple_server import WSGIRequestHandler, WSGIServer

from prometheus_client import CollectorRegistry, Metric, make_wsgi_app
from prometheus_client.core import CounterMetricFamily, GaugeMetricFamily
from prometheus_client.registry import Collector

from rdmp.enrolment import pki_files
from rdmp.guard import GuardedHandler, GuardedServer
from rdmp.settings import ConfigError, Settings

_log = logging.getLogger(__name__)
Ask = Callable[[], Coroutine[Any, Any, Iterable[Metric]]]

READERS = frozenset({"operator", "publisher"})
"""Certificate roles that may read metrics."""
REQUEST_SECONDS = 10.0  # for a client to send its request and take the answer
COLLECT_SECONDS = 30.0  # for the program to find out what it tells
STOP_SECONDS = 0.1  # until the server notices that it shall end
MAX_REQUESTS = 32  # at once; others are turned away


class MetricsError(ConfigError):
    """The metrics cannot be served there; the text says why."""


@contextlib.asynccontextmanager
async def serving(config: Settings, ask: Ask | None = None) -> AsyncIterator[list[ssl.SSLContext]]:
    """Serve what every daemon tells of itself, and what ``ask`` gives, if the settings have ``metrics_listen``.

    Yields the contexts that show our certificate.  Raises MetricsError, IdentityError, OSError.
    """
    if config.metrics_listen is None:
        yield []
        return
    files, started = pki_files(config.pki_dir), time.time()

    def own() -> Iterator[Metric]:
        yield from _process(started)
        certificate = files.certificate()
        name, text = "odyssey_certificate_end_time_seconds", "When the daemon's certificate ends, since 1970."
        ends = GaugeMetricFamily(name, text, labels=("role", "name"))
        ends.add_metric((certificate.identity.role, certificate.identity.name), certificate.ends)
        yield ends

    async def everything() -> Iterable[Metric]:
        return itertools.chain(own(), await ask() if ask is not None else ())

    context = files.server_context()
    server = MetricsServer(everything, files.identity().cluster, context)
    port = server.start(*config.metrics_listen)
    _log.info("metrics on %s:%d", config.metrics_listen[0], port)
    try:
        yield [context]
    finally:
        await server.stop()


def _process(started: float) -> Iterator[Metric]:
    # The library's own collector tells nothing without /proc/stat, which our units hide (ProcSubset=pid).
    resident = int(Path("/proc/self/statm").read_text(encoding="ascii").split()[1]) * resource.getpagesize()
    yield CounterMetricFamily("process_cpu_seconds", "Processor time of the daemon.", time.process_time())
    yield GaugeMetricFamily("process_resident_memory_bytes", "Memory that the daemon holds.", resident)
    yield GaugeMetricFamily("process_start_time_seconds", "When the daemon started, since 1970.", started)


class MetricsServer(Collector):
    """An HTTP server in threads of its own; what it tells comes from the event loop that started it."""

    _loop: asyncio.AbstractEventLoop

    def __init__(self, ask: Ask, cluster: str, context: ssl.SSLContext) -> None:
        """``ask`` gives the metrics of the moment; what it returns is gone through in the thread of a request.

        ``context`` is used for every address but a loopback; peers need a certificate of ``cluster``.
        """
        self._ask = ask
        self._cluster = cluster
        self._context = context
        self._server: _Server | None = None

    def start(self, host: str, port: int) -> int:
        """Listen, in a thread; returns the port.  Raises OSError, and MetricsError if ``host`` is no IP address."""
        try:
            address = ipaddress.ip_address(host)
        except ValueError:
            raise MetricsError(f"metrics_listen: {host!r} must be an IP address") from None
        self._loop = asyncio.get_running_loop()
        registry = CollectorRegistry()
        registry.register(self)
        try:
            self._server = _Server((host, port), _Handler)
        except OSError as error:
            raise OSError(f"metrics_listen: cannot listen on {host}:{port}: {error.strerror}") from error
        self._server.set_app(make_wsgi_app(registry))
        if not address.is_loopback:
            self._server.secure(self._context, self._cluster, READERS)
        threading.Thread(target=self._server.serve_forever, args=(STOP_SECONDS,), name="metrics", daemon=True).start()
        return int(self._server.server_address[1])

    async def stop(self) -> None:
        """End listening."""
        if self._server is not None:
            await asyncio.to_thread(self._server.shutdown)
            self._server.server_close()

    def collect(self) -> Iterable[Metric]:
        """Called in a thread of a request."""
        return asyncio.run_coroutine_threadsafe(self._ask(), self._loop).result(COLLECT_SECONDS)


class _Handler(GuardedHandler, WSGIRequestHandler):
    timeout = REQUEST_SECONDS


class _Server(GuardedServer, WSGIServer):
    called = "metrics"
    most = MAX_REQUESTS
    seconds = REQUEST_SECONDS

    def server_bind(self) -> None:
        """Tell the application where it is."""
        super().server_bind()
        self.setup_environ()

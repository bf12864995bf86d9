# SPDX-License-Identifier: AGPL-3.0-or-later
"""odyssey-web: serves the page. It keeps nothing: sessions are in odysseyd's store."""

from __future__ import annotations

import asyncio
import ipaddress
import logging
import socket
import time
from collections.abc import Iterable

from cryptography import x509
from prometheus_client import Metric
from prometheus_client.core import GaugeMetricFamily

from rdmp import daemon
from rdmp.certificates import tell_ready
from rdmp.checkup import Finding
from rdmp.enrolment import enrolment_ports, own_identity, pki_files
from rdmp.metrics_server import serving
from rdmp.process import keep_telling, notify, only_one, stop_signal
from rdmp.renewal import Renewer
from rdmp.tls import DAY, WARN_DAYS, IdentityError
from web.config import Config
from web.routes import Routes
from web.server import Server, context, listening, shown
from web.upstream import Json, Upstream

_log = logging.getLogger("odyssey-web")


def main() -> None:
    """Entry point of ``odyssey-web``."""
    daemon.main("odyssey-web", "Odyssey's page: a live picture of the cluster.", Config, run, examine=examine)


async def run(config: Config, stop: asyncio.Event | None = None) -> None:
    """Serve until `stop`, or else SIGTERM or SIGINT. Raises whatever ends it early."""
    identity, stop = own_identity(config.pki_dir, "web"), stop or stop_signal()
    with only_one(config.state_dir, "odyssey-web"), listening(config) as listener:
        upstream = Upstream(config, _announcement(config, listener))
        server = Server(config, Routes(config, upstream).application())
        renewer = Renewer(config.pki_dir, upstream.call, config.enrolment or enrolment_ports(config.orchestrators))

        async def measured() -> Iterable[Metric]:
            return [
                GaugeMetricFamily("odyssey_web_connected", "Whether odysseyd is reached.", upstream.connected),
                GaugeMetricFamily("odyssey_web_connections", "Of browsers.", server.connections),
            ]

        async with serving(config, measured), asyncio.TaskGroup() as group:
            loops = [group.create_task(one) for one in (upstream.run(), renewer.run(), keep_telling(upstream.standing))]
            host, port = listener.getsockname()[:2]
            tell_ready(_log, f"{identity} listens on {host}, port {port}", pki_files(config.pki_dir))
            group.create_task(server.serve(listener, stop))
            await stop.wait()
            notify("STOPPING=1")
            for loop in loops:  # without odysseyd, requests that wait for it end at once
                loop.cancel()


def _announcement(config: Config, listener: socket.socket) -> Json:
    host, port = listener.getsockname()[:2]
    if config.url is None and ipaddress.ip_address(host).is_unspecified:
        return {"port": port}
    return {"port": port, "url": config.url or f"https://{f'[{host}]' if ':' in host else host}:{port}"}


async def examine(config: Config) -> list[Finding]:
    """Whether browsers can be shown a certificate that they may take."""
    files, check = shown(config), "browsers"
    try:
        context(files)
        certificate = x509.load_pem_x509_certificate(files.cert.read_bytes())
    except (OSError, ValueError, IdentityError) as error:
        text, _, remedy = str(error).partition("; ")
        return [Finding("fault", check, text, remedy or "mend `certificate` and `key`")] if config.certificate else []
    days = (certificate.not_valid_after_utc.timestamp() - time.time()) / DAY
    if config.certificate is None or days > WARN_DAYS[1]:
        return [Finding("ok", check, f"browsers are shown {files.cert}")]
    text = f"{files.cert} {'has ended' if days <= 0 else f'ends within {WARN_DAYS[1]} days'}"
    return [Finding("fault" if days <= 0 else "warning", check, text, "replace the file; no restart is needed")]


if __name__ == "__main__":
    main()

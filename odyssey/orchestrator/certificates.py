# SPDX-License-Identifier: AGPL-3.0-or-later
"""Which certificates of the cluster are known, and events before they end."""

from __future__ import annotations

import asyncio
import time
from collections.abc import Iterator
from pathlib import Path

from cryptography import x509

from rdmp.enrolment import pki_files
from rdmp.hub import Hub
from rdmp.tls import Certificate, Identity, IdentityError

LOOK_SECONDS = 60.0


class Certificates:
    """Those of odysseyd, of its CA, and of everybody who shows one: the only way to know of theirs."""

    def __init__(self, hub: Hub, folder: Path) -> None:
        """`folder` holds cert.pem and ca.pem of this orchestrator."""
        self._hub = hub
        self._files = pki_files(folder)
        self._told: dict[Identity, tuple[float, int]] = {}

    def known(self) -> tuple[Certificate, ...]:
        """Each certificate once; people are warned by odysseyctl, and come and go."""
        shown = (peer.certificate for peer in self._hub.peers())
        found = [*self._own(), *(one for one in shown if one is not None), *self._hub.shut_out()]
        return tuple({one.identity: one for one in found if one.identity.role not in ("operator", "user")}.values())

    def _own(self) -> Iterator[Certificate]:
        try:
            yield self._files.certificate()
            ca = x509.load_pem_x509_certificates(self._files.ca.read_bytes())[0]  # during a rotation: the old one
        except (OSError, ValueError, IdentityError):
            return  # without TLS there may be none; `_serve` says what is wrong with those that are needed
        times = ca.not_valid_before_utc.timestamp(), ca.not_valid_after_utc.timestamp()
        yield Certificate(Identity(self._hub.identity.cluster, "ca", self._hub.identity.cluster), *times)

    async def watch(self) -> None:
        """Look for ever."""
        while True:
            self.look()
            await asyncio.sleep(LOOK_SECONDS)

    def look(self) -> None:
        """Tell each certificate that ends soon, again when it is more urgent (`rdmp.tls.WARN_DAYS`)."""
        now = time.time()
        for certificate in self.known():
            days, who = certificate.days_left(now), certificate.identity
            if days is None or self._told.get(who) == (certificate.ends, days):
                continue
            self._told[who] = certificate.ends, days
            data = {"role": who.role, "name": who.name, "ends": certificate.ends, "days": days}
            self._hub.announce("certificate.ended" if days == 0 else "certificate.ends", data)

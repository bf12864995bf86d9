# SPDX-License-Identifier: AGPL-3.0-or-later
"""A program and its own certificate: told before it ends."""

from __future__ import annotations

import asyncio
import logging
import math
import time
from collections.abc import Callable

from rdmp.process import notify
from rdmp.tls import DAY, Certificate, IdentityError, TlsFiles

LOOK_SECONDS = 60.0
"""How often a program looks at its certificate."""

_log = logging.getLogger(__name__)


def tell_ready(log: logging.Logger, what: str, tls: TlsFiles) -> None:
    """Log that a program is ready and tell the service manager, or why nobody will take it for what it is."""
    fault = tls.certificate().fault(time.time())
    if fault is None:
        log.info("%s", what)
        notify("READY=1")
    else:  # it does what it can alone: a restart would only end that
        log.error("what is here is kept, and nobody can reach it: %s", fault)
        notify(f"READY=1\nSTATUS=Cannot be reached: {fault}")


class OwnCertificate:
    """Warns of the end of this program's certificate."""

    def __init__(self, tls: TlsFiles, clock: Callable[[], float] = time.time) -> None:
        """``clock`` gives seconds since 1970."""
        self._tls = tls
        self._clock = clock
        self._known: Certificate | None = None
        self._told = -math.inf

    async def watch(self) -> None:
        """Look for ever."""
        while True:
            self.look()
            await asyncio.sleep(LOOK_SECONDS)

    def look(self) -> None:
        """Warn once a day when it ends soon, and at once when it is another one."""
        try:
            found = self._tls.certificate()
        except (OSError, IdentityError):
            return  # whoever uses it says what is wrong
        if found != self._known:
            self._known, self._told = found, -math.inf
        now = self._clock()
        if now - self._told >= DAY and (text := found.warning(now)) is not None:
            self._told = now
            _log.warning("%s", text)

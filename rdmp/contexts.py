# SPDX-License-Identifier: AGPL-3.0-or-later
"""TLS contexts of servers that follow their files.

A live context takes a new certificate, but never forgets a CA.  So each change of the files makes a new one, and a
server asks for the context of the moment at each connection.
"""

from __future__ import annotations

import logging
import ssl
from collections.abc import Callable

from rdmp.tls import IdentityError, TlsFiles

_log = logging.getLogger(__name__)


class Reloading:
    """The context that ``make`` makes of some files; for the one thread that accepts connections."""

    def __init__(self, files: TlsFiles, make: Callable[[TlsFiles], ssl.SSLContext] = TlsFiles.server_context) -> None:
        """Raises IdentityError or OSError for files that cannot be used."""
        self._files = files
        self._make = make
        self._stamp = files.stamp()
        self._context = make(files)
        self._told = ""

    def now(self) -> ssl.SSLContext:
        """Return the context of the files; while they cannot be used, that of the last good ones."""
        try:
            if (stamp := self._files.stamp()) != self._stamp:
                self._context, self._stamp, self._told = self._make(self._files), stamp, ""
        except (OSError, IdentityError) as error:
            if str(error) != self._told:
                self._told = str(error)
                _log.warning("%s; going on with the certificate that was there before", error)
        return self._context


ServerContext = ssl.SSLContext | Reloading


def current(context: ServerContext) -> ssl.SSLContext:
    """Return the context for a connection that begins now."""
    return context.now() if isinstance(context, Reloading) else context

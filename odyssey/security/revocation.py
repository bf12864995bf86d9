# SPDX-License-Identifier: AGPL-3.0-or-later
"""Which certificates are revoked: the documents `revoked/<role>/<name>`.

Each revocation draws a new *series* for its subject. odysseyd writes the current series into what it signs, and only
that one is good. So no clock takes part, and a certificate that was being signed during the revocation is revoked too.
A series is random, because a counter would repeat itself after a restore.

`odysseyctl ca issue` works without the store and knows no series: its certificates are judged by when they were made.
"""

from __future__ import annotations

from dataclasses import dataclass

from odyssey.security.ca import CLOCK_SKEW
from odyssey.state.store import Store
from rdmp.rpc import RpcError
from rdmp.tls import Certificate

PREFIX = "revoked/"
FIRST_SERIES = "0"
"""Of a subject that was never revoked."""


@dataclass(frozen=True, slots=True)
class Revocation:
    """The newest revocation of a subject; `schemas/revocation.schema.json` explains the fields."""

    subject: str
    series: str
    before: float
    time: float
    by: str
    reason: str

    def covers(self, certificate: Certificate) -> bool:
        """Whether this certificate of the subject is revoked."""
        return certificate.series != self.series if certificate.series else issued(certificate) <= self.before


def issued(certificate: Certificate) -> float:
    """When it was made by the clock of its maker, in whole seconds since 1970."""
    return certificate.begins + CLOCK_SKEW.total_seconds()


class Revocations:
    """The leader's knowledge of them. It answers from memory."""

    def __init__(self, store: Store) -> None:
        self._store = store
        self._known: dict[str, Revocation] = {}

    async def load(self) -> None:
        """Read them, before anybody is served."""
        self._known = {one.value["subject"]: Revocation(**one.value) for one in await self._store.list(PREFIX)}

    def series(self, subject: str) -> str:
        """The series of a certificate that `<role>/<name>` gets now for a token."""
        return self._known[subject].series if subject in self._known else FIRST_SERIES

    def check(self, certificate: Certificate) -> str:
        """Return the series for the successor of a certificate. Raises RpcError if it is revoked."""
        subject = certificate.identity.subject
        if (found := self._known.get(subject)) is not None and found.covers(certificate):
            text = f"the certificate of {certificate.identity} was revoked; {certificate.renewal}"
            raise RpcError("certificate_revoked", text)
        return self.series(subject)

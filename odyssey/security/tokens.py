# SPDX-License-Identifier: AGPL-3.0-or-later
"""One-time join tokens: `ODY1-<SHA-256 of the CA certificate, hex>-<secret of 160 bit, base32>`.

The first part lets the joining side pin the CA before it trusts anything; the second lets us know the joining side.
Only a hash of the secret is stored. A plain SHA-256 is enough: a random secret of 160 bit cannot be guessed.
"""

from __future__ import annotations

import base64
import hashlib
import hmac
import re
import secrets
import time
from collections.abc import Callable
from dataclasses import dataclass

from odyssey.security.ca import CaError, subject_uri
from odyssey.state.tokens import TokenRecord, TokenStore
from rdmp.revocation import FIRST_SERIES, Revoked
from rdmp.roles import JOINING_ROLES, name_fault
from rdmp.rpc import RpcError

DEFAULT_LIFETIME = 3600.0
LONGEST_LIFETIME = 7 * 86400.0
KEPT_AFTER_EXPIRY = 86400.0
"""Seconds for which an expired token is remembered, so that its use is refused with the true reason."""

_SECRET_BYTES = 20
_FORM = re.compile(r"ODY1-([0-9a-f]{64})-([A-Z2-7]{32})")


class TokenRefused(RpcError):
    """A token is not accepted; the text says what to do."""


@dataclass(frozen=True, slots=True)
class IssuedToken:
    """A new token: the only place where its text exists."""

    text: str
    id: str
    role: str
    name: str
    expires: float


class JoinTokens:
    """Makes tokens and accepts each once."""

    def __init__(
        self, store: TokenStore, cluster: str, ca_fingerprint: str | Callable[[], str],
        clock: Callable[[], float] = time.time, revoked: Revoked | None = None,
    ) -> None:  # fmt: skip
        """`clock` gives seconds since the epoch; `ca_fingerprint` is, or gives, that of the CA which signs now."""
        self._store = store
        self._cluster = cluster
        self._fingerprint = ca_fingerprint if callable(ca_fingerprint) else lambda: ca_fingerprint
        self._clock = clock
        self._revoked = revoked or Revoked()

    async def create(self, role: str, name: str, lifetime: float = DEFAULT_LIFETIME, by: str = "") -> IssuedToken:
        """Make a token with which `role`/`name` may join once within `lifetime` seconds. Raises TokenRefused."""
        if role not in JOINING_ROLES:
            raise TokenRefused("role", f"no token for role {role!r}: allowed are {', '.join(JOINING_ROLES)}")
        try:
            subject_uri(self._cluster, role, name)
        except CaError as error:
            raise TokenRefused("name", str(error)) from error
        if (fault := name_fault(role, name)) is not None:
            raise TokenRefused("name", f"{role}/{name} could never connect: {fault}")
        if not 1 <= lifetime <= LONGEST_LIFETIME:
            raise TokenRefused("ttl", f"lifetime {lifetime:g} s is not allowed: from 1 s to {LONGEST_LIFETIME:g} s")
        now = self._clock()
        series = {subject: self._revoked.series(subject) for subject in (f"{role}/{name}", by) if subject}
        await self._store.purge(now - KEPT_AFTER_EXPIRY)
        secret = secrets.token_bytes(_SECRET_BYTES)
        digest = hashlib.sha256(secret).hexdigest()
        record = TokenRecord(_token_id(digest), digest, role, name, created=now, expires=now + lifetime, series=series)
        await self._store.add(record, by)
        text = f"ODY1-{self._fingerprint()}-{base64.b32encode(secret).decode()}"
        return IssuedToken(text, record.id, role, name, record.expires)

    async def check(self, text: str, role: str, name: str) -> TokenRecord:
        """The record of a token that `role`/`name` may use now. Uses nothing up. Raises TokenRefused."""
        fingerprint, secret = split_token(text)
        if not hmac.compare_digest(fingerprint, self._fingerprint()):
            raise TokenRefused("cluster", "this token belongs to another cluster (its CA fingerprint is not ours)")
        digest = hashlib.sha256(secret).hexdigest()
        record = await self._store.find(_token_id(digest))
        # Whoever can write to the database must not get the certificate that signs the audit log.
        if record is None or record.role not in JOINING_ROLES or not hmac.compare_digest(record.digest, digest):
            raise TokenRefused("unknown", f"this token is not known here; {_another(role, name)}")
        if (record.role, record.name) != (role, name):
            raise TokenRefused(
                "mismatch", f"this token is for {record.role}/{record.name}, not for {role}/{name}: nothing was issued"
            )
        if record.used is not None:
            raise _already_used(record)
        if self._clock() >= record.expires:
            raise TokenRefused("expired", f"this token expired at {_time_text(record.expires)}; {_another(role, name)}")
        self.series(record)
        return record

    def series(self, record: TokenRecord) -> str:
        """That of the certificate for a token. Raises TokenRefused if its subject or its maker was revoked since."""
        own = f"{record.role}/{record.name}"
        for subject, series in {own: FIRST_SERIES, **record.series}.items():
            if series != self._revoked.series(subject):
                text = f"this token was made before {subject} was revoked; {_another(record.role, record.name)}"
                raise TokenRefused("revoked", text)
        return self._revoked.series(own)

    async def use(self, record: TokenRecord, by: str) -> None:
        """Use the token up, in favour of the peer `by`. Raises TokenRefused if another came first."""
        if not await self._store.mark_used(record.id, self._clock(), by):
            raise _already_used(await self._store.find(record.id) or record)
        self.series(record)  # signing may have taken seconds


def split_token(text: str) -> tuple[str, bytes]:
    """CA fingerprint (hex) and secret of a token. Raises TokenRefused for anything that is no token."""
    match = _FORM.fullmatch(text)
    if match is None:
        raise TokenRefused("malformed", "this is no join token: it must look like ODY1-<64 hex digits>-<32 letters>")
    return match.group(1), base64.b32decode(match.group(2))


def _token_id(digest: str) -> str:
    """A record is found by part of the hash, so a look-up tells nothing about the secret."""
    return digest[:32]


def _already_used(record: TokenRecord) -> TokenRefused:
    when = f" at {_time_text(record.used)}" if record.used is not None else ""
    by = f" by {record.used_by}" if record.used_by else ""
    return TokenRefused(
        "used",
        f"this token was already used{when}{by}; {_another(record.role, record.name)}. "
        f"If it was not you who used it, somebody else holds a certificate for {record.name}",
    )


def _another(role: str, name: str) -> str:
    return f"make another with `odysseyctl host join {name}`" if role == "agent" else "make another"


def _time_text(seconds: float) -> str:
    return time.strftime("%Y-%m-%dT%H:%M:%SZ", time.gmtime(seconds))

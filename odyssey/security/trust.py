# SPDX-License-Identifier: AGPL-3.0-or-later
"""Which CAs are trusted, which one signs, and who keeps a rotation waiting. Values in, values out."""

from __future__ import annotations

import zlib
from collections.abc import Collection, Mapping, Sequence
from dataclasses import dataclass, field, fields, replace
from functools import cached_property, lru_cache
from typing import Any, Literal

from cryptography import x509

from rdmp import keys
from rdmp.roles import ROLES
from rdmp.tls import Certificate, common_name

KEY = "ca"
"""Of the document in the store. It exists from the first rotation on."""
DUE = 2 / 3
"""Of a certificate's life."""
SPREAD = 0.1
"""So much of that sooner or later, so that hosts which joined together do not renew together."""


@dataclass(frozen=True)
class Trust:
    """The document `ca`. A CA is named by the SHA-256 of its certificate."""

    current: str = ""
    bundle: str = ""
    """The CAs that are trusted, PEM."""
    phase: Literal["steady", "trust", "sign"] = "steady"
    next: str = ""
    since: float | None = None
    former: str = ""
    """The CAs that were trusted once, PEM."""
    folders: Mapping[str, str] = field(default_factory=dict)
    """Where orchestrators find a CA that is not in their `ca_dir`."""
    present: Mapping[str, str] = field(default_factory=dict)
    """The daemons that were connected when the rotation began, and who began it, each with its IP address."""
    without: Sequence[str] = ()
    urgent: bool = False
    """The old key was stolen, so its signature proves nothing: only those `present` are taken along."""

    @classmethod
    def parse(cls, document: Mapping[str, Any]) -> Trust:
        """Fields of a later release are left out."""
        return cls(**{one.name: document[one.name] for one in fields(cls) if one.name in document})

    @property
    def progress(self) -> tuple[int, int, bool]:
        """Rises with each phase of each rotation, so it tells an old copy from what came after it."""
        return len(self.retired), len(self.trusted), self.phase == "sign"

    def vouches_for(self, certificate: Certificate) -> bool:
        """Whether a trusted CA signed it. Its issuer's name proves nothing: OpenSSL takes other spellings of it too."""
        return _signed(certificate.der, self.bundle)

    @cached_property
    def trusted(self) -> Mapping[str, x509.Certificate]:
        """The CAs of `bundle`."""
        return keys.authorities(self.bundle)

    @cached_property
    def retired(self) -> Collection[str]:
        """The names of the `former` CAs."""
        return {common_name(one.subject) for one in keys.authorities(self.former).values()}

    def name(self, fingerprint: str) -> str:
        """What the certificates of a trusted CA have as their issuer; no two CAs of a cluster are called alike."""
        return common_name(self.trusted[fingerprint].subject)

    def signer(self, role: str = "orchestrator") -> str:
        """The CA that signs for a role now.

        Nobody connects to those who renew by hand, so they need not wait until all trust the next CA: one visit does.
        """
        return self.current if self.phase == "trust" and ROLES[role].renews == "itself" else self.next or self.current

    def due(self, certificate: Certificate, life: float, now: float) -> bool:
        """Whether it is time to renew a certificate, where a new one lasts `life` seconds."""
        signer = self.signer(certificate.identity.role)
        if certificate.issuer not in (self.name(signer), self.name(self.next or signer)):
            return True
        if self.trusted[signer].not_valid_before_utc.timestamp() <= now < certificate.begins:
            return True  # it was made by a clock that was ahead
        if min(certificate.ends, now + life) >= self.trusted[signer].not_valid_after_utc.timestamp():
            return False  # a new one would end with the CA too
        share = DUE * (1 + SPREAD * (zlib.crc32(certificate.serial.encode()) / 2**31 - 1))
        return now >= certificate.issued + share * min(life, certificate.ends - certificate.issued)

    def begun(self, certificate: x509.Certificate, folder: str, now: float) -> Trust:
        """The first phase of a rotation to the CA with this certificate."""
        text = keys.pem(certificate)
        [fingerprint] = keys.authorities(text)
        bundle = "".join(map(keys.pem, {**self.trusted, fingerprint: certificate}.values()))
        folders = {**self.folders, fingerprint: folder}
        return Trust(self.signer(), bundle, "trust", fingerprint, now, self.former, folders)

    def advanced(self, now: float) -> Trust:
        """The next phase of a rotation."""
        if self.phase == "trust":
            return replace(self, phase="sign", since=now)
        former = self.former + "".join(keys.pem(one) for name, one in self.trusted.items() if name != self.next)
        return Trust(self.next, keys.pem(self.trusted[self.next]), since=now, former=former, folders=self.folders)


@lru_cache(maxsize=16384)  # the gate asks at each call
def _signed(der: bytes, bundle: str) -> bool:
    return keys.issuer(x509.load_der_x509_certificate(der), bundle) is not None


@dataclass(frozen=True, slots=True)
class Held:
    """What somebody is known to hold. Only daemons tell whom they trust, only orchestrators for whom they can sign."""

    issuer: str
    ends: float
    trusts: Collection[str] | None = None
    signs: Collection[str] | None = None
    fault: str = ""


def lack(trust: Trust, subject: str, held: Held | None) -> str | None:
    """What `<role>/<name>` lacks in this phase, and what to do; None if nothing."""
    if held is None:
        return "is not connected"
    role, _, name = subject.partition("/")
    goal = trust.next or trust.current
    folder = trust.folders.get(goal, "ca_dir")
    why = f": {held.fault}" if held.fault else ""
    if held.signs is not None and goal not in held.signs:
        return f"cannot sign as {trust.name(goal)}; copy that CA to {folder} there"
    if held.trusts is not None and set(held.trusts) != set(trust.trusted):
        return f"has not taken the trusted CAs yet{why}"
    if held.issuer == trust.name(goal) or trust.signer(role) != goal:
        return None
    if role == "switch":
        return f"needs the three files of `odysseyctl ca issue switch {name} --dir {folder} --out DIR`"
    return f"has not renewed yet{why}" if ROLES[role].renews == "itself" else "has to run `odysseyctl ca renew`"

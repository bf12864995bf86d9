# SPDX-License-Identifier: AGPL-3.0-or-later
"""Signed heads: records in which an orchestrator vouches for the log up to one hash."""

from __future__ import annotations

import base64
import json
from collections.abc import Mapping, Sequence
from dataclasses import asdict, dataclass, field
from typing import Any

from cryptography import x509
from cryptography.exceptions import InvalidSignature, UnsupportedAlgorithm
from cryptography.hazmat.primitives import hashes, serialization
from cryptography.hazmat.primitives.asymmetric import ec

from odyssey.state.chain import Account, AuditHead
from rdmp.tls import Certificate, TlsFiles

Authorities = Sequence[x509.Certificate]
_PURPOSE = b"odyssey audit head 1\0"
"""Keeps these signatures apart from all else that the key signs."""
_ECDSA = ec.ECDSA(hashes.SHA256())


@dataclass(frozen=True, slots=True)
class Statement:
    """What is signed; the schema `audit-record` explains it. Each takes over all but `head` from the one before."""

    head: AuditHead = field(default_factory=AuditHead)
    archived: AuditHead = field(default_factory=AuditHead)
    faults: tuple[str, ...] = ()
    since: str = ""

    @classmethod
    def parse(cls, signed: Mapping[str, Any]) -> Statement:
        """Read what the schema has checked."""
        return cls(AuditHead(*signed["head"]), AuditHead(*signed["archived"]), tuple(signed["faults"]), signed["since"])


def sign(step: Account, statement: Statement, files: TlsFiles) -> Account:
    """The record with statement, certificate and signature. Raises OSError, or ValueError if the files do not fit."""
    certificate = x509.load_pem_x509_certificate(files.cert.read_bytes())
    key = serialization.load_pem_private_key(files.key.read_bytes(), None)
    if not isinstance(key, ec.EllipticCurvePrivateKey):
        raise ValueError(f"{files.key} holds no elliptic curve key")
    der = certificate.public_bytes(serialization.Encoding.DER)
    fields = {**step.fields, "signed": asdict(statement), "certificate": base64.b64encode(der).decode()}
    fields["signature"] = base64.b64encode(key.sign(_message(fields), _ECDSA)).decode()
    if not is_trusted(fields, authorities(files.ca.read_bytes())):
        raise ValueError(f"{files.cert} is no orchestrator's certificate for {files.key} by a CA of {files.ca}")
    return Account(fields)


def authorities(pem: bytes) -> Authorities:
    """The certificates of a bundle. Raises ValueError."""
    return x509.load_pem_x509_certificates(pem) if pem else ()


def is_trusted(record: Mapping[str, Any], trusted: Authorities) -> bool:
    """Whether an orchestrator of one of these CAs signed the record. Signatures outlive their certificates."""
    for authority in trusted:
        try:
            certificate = x509.load_der_x509_certificate(base64.b64decode(record["certificate"]))
            certificate.verify_directly_issued_by(authority)
            key, role = certificate.public_key(), Certificate.read(certificate).identity.role
            if role == "orchestrator" and isinstance(key, ec.EllipticCurvePublicKey):
                key.verify(base64.b64decode(record["signature"]), _message(record), _ECDSA)
                return True
        except (KeyError, ValueError, TypeError, InvalidSignature, UnsupportedAlgorithm, x509.InvalidVersion):
            continue
    return False


def _message(record: Mapping[str, Any]) -> bytes:
    signed = {key: value for key, value in record.items() if key not in ("n", "hash", "signature")}
    return _PURPOSE + json.dumps(signed, sort_keys=True, separators=(",", ":")).encode()

# SPDX-License-Identifier: AGPL-3.0-or-later
"""Sealed values: only the owner of one certificate can read them, whoever passes them on.

Hybrid public key encryption (HPKE, RFC 9180) to the P-256 key of the certificate.  That this key also signs, in TLS,
weakens neither use (Degabriele and others, "On the Joint Security of Encryption and Signature in EMV", 2012).  For whom
a value is and what it is go into the encryption's key: what is passed off as something else cannot be opened.  Anybody
can seal; who did is not proved.
"""

from __future__ import annotations

import base64
import contextlib
import hmac
import time
from pathlib import Path

from cryptography import x509
from cryptography.exceptions import InvalidTag
from cryptography.hazmat.primitives import hpke
from cryptography.hazmat.primitives.asymmetric import ec

from rdmp.keys import PREVIOUS_KEY_FILE, issuer, read_key
from rdmp.tls import Certificate, Identity, IdentityError, TlsFiles

_SUITE = hpke.Suite(hpke.KEM.P256, hpke.KDF.HKDF_SHA256, hpke.AEAD.AES_256_GCM)
SALT_BYTES = 32


class SealError(ValueError):
    """A sealed value cannot be opened: it is for somebody else, something else, or damaged."""


def seal(value: bytes, what: str, owner: Identity, certificate: str, ca: Path) -> str:
    """Return ``value``, which is ``what``, as Base64 that only ``owner`` can open.

    ``certificate`` (PEM) may come from a liar: raises IdentityError unless it is good now, belongs to ``owner`` and was
    signed by the CA in the file ``ca``.  Raises OSError.
    """
    key = _trusted_key(owner, certificate, ca)
    return base64.b64encode(_SUITE.encrypt(value, key, _info(what, owner))).decode()


def unseal(sealed: str, what: str, files: TlsFiles) -> bytes:
    """Open what was sealed for the owner of ``files``; raises SealError, OSError, IdentityError."""
    owner = files.identity()
    previous = files.key.with_name(PREVIOUS_KEY_FILE)  # the certificate may have been renewed while it was on its way
    for path in (files.key, previous):
        if path == files.key or path.exists():
            key = read_key(path)
            with contextlib.suppress(InvalidTag, ValueError):
                return _SUITE.decrypt(base64.b64decode(sealed, validate=True), key, _info(what, owner))
    raise SealError(f"this was not sealed for {owner} as {what}, or its certificate was renewed twice since")


def commit_to(value: bytes, what: str, salt: bytes) -> str:
    """Return a commitment (HMAC-SHA-256, hexadecimal): no other value has it, and without ``salt`` it tells nothing."""
    return hmac.new(salt, f"{what}\n".encode() + value, "sha256").hexdigest()


def salt_of(what: str) -> str:
    """What a sealed salt is, so that it cannot be passed off as a value."""
    return f"salt of {what}"


def _info(what: str, owner: Identity) -> bytes:
    return f"{owner} {what}".encode()


def _trusted_key(owner: Identity, certificate: str, ca: Path) -> ec.EllipticCurvePublicKey:
    try:
        found = x509.load_pem_x509_certificate(certificate.encode())
        signer = issuer(found, ca.read_text(encoding="utf-8"))
        key = found.public_key()
    except ValueError as error:
        raise IdentityError(f"the certificate that is said to be of {owner} cannot be read: {error}") from error
    if signer is None:
        raise IdentityError(f"the certificate that is said to be of {owner} was not signed by the CA in {ca}")
    read = Certificate.read(found)
    if read.identity != owner:
        raise IdentityError(f"the certificate that is said to be of {owner} is of {read.identity}")
    if (fault := read.fault(time.time())) is not None:
        raise IdentityError(fault)
    if not isinstance(key, ec.EllipticCurvePublicKey) or not isinstance(key.curve, ec.SECP256R1):
        raise IdentityError(f"the certificate of {owner} has no P-256 key, so nothing can be sealed for it")
    return key

# SPDX-License-Identifier: AGPL-3.0-or-later
"""Keys, requests for certificates, the CAs that are trusted, and how they get into a peer's folder."""

from __future__ import annotations

from pathlib import Path

from cryptography import x509
from cryptography.exceptions import InvalidSignature, UnsupportedAlgorithm
from cryptography.hazmat.primitives import hashes, serialization
from cryptography.hazmat.primitives.asymmetric import ec, rsa

from rdmp.files import (
    PRIVATE_FILE,
    PUBLIC_FILE,
    as_owner,
    make_private_directory,
    readable,
    replace_as_one,
    write_together,
)
from rdmp.tls import Certificate, Identity, IdentityError

Key = ec.EllipticCurvePrivateKey
CERTIFICATE_FILE = "cert.pem"
KEY_FILE = "key.pem"
CA_FILE = "ca.pem"
PREVIOUS_KEY_FILE = "previous-key.pem"
"""Opens what was sealed just before a renewal."""


def new_key() -> Key:
    """Return a new P-256 key."""
    return ec.generate_private_key(ec.SECP256R1())


def read_key(path: Path) -> Key:
    """Return the key in a file; raises IdentityError, OSError."""
    try:
        key = serialization.load_pem_private_key(path.read_bytes(), password=None)
    except (ValueError, TypeError) as error:
        raise IdentityError(f"{path} holds no private key: {error}") from error
    if not isinstance(key, Key):
        raise IdentityError(f"{path} holds no elliptic curve key")
    return key


def key_pem(key: Key | rsa.RSAPrivateKey) -> bytes:
    """Return a private key as unencrypted PKCS#8; the file's mode protects it."""
    return key.private_bytes(
        serialization.Encoding.PEM, serialization.PrivateFormat.PKCS8, serialization.NoEncryption()
    )


def pem(value: x509.Certificate | x509.CertificateSigningRequest) -> str:
    """Return a certificate or a request as text."""
    return value.public_bytes(serialization.Encoding.PEM).decode()


def request(key: Key) -> str:
    """Return a certificate request (PKCS#10, RFC 2986), which proves that we have the key; the CA chooses the name."""
    return pem(x509.CertificateSigningRequestBuilder().subject_name(x509.Name([])).sign(key, hashes.SHA256()))


def authorities(bundle: str) -> dict[str, x509.Certificate]:
    """Return the certificates of a PEM text by their SHA-256 (of DER, in hex), in order; raises IdentityError."""
    try:
        found = x509.load_pem_x509_certificates(bundle.encode()) if bundle else []
    except ValueError as error:
        raise IdentityError(f"the certificate of a CA cannot be read: {error}") from error
    return {one.fingerprint(hashes.SHA256()).hex(): one for one in found}


def issuer(certificate: x509.Certificate, bundle: str) -> str | None:
    """Return the SHA-256 of the CA in ``bundle`` that signed a certificate, None if none did."""
    for fingerprint, authority in authorities(bundle).items():
        try:
            certificate.verify_directly_issued_by(authority)
        except (InvalidSignature, UnsupportedAlgorithm, ValueError, TypeError):
            continue
        return fingerprint
    return None


def genuine(certificate: str, bundle: str) -> x509.Certificate:
    """Return a certificate that a CA of ``bundle`` signed, and that may have ended; raises IdentityError."""
    try:
        found = x509.load_pem_x509_certificate(certificate.encode())
    except (ValueError, x509.InvalidVersion) as error:
        raise IdentityError(f"the certificate cannot be read: {error}") from error
    if issuer(found, bundle) is None:
        raise IdentityError("the certificate was signed by no CA that is trusted")
    return found


def install(
    folder: Path, owner: Identity, key: Key | rsa.RSAPrivateKey, certificate: str, bundle: str
) -> None:
    """Put key, certificate and CAs into a folder, all or none; raises IdentityError unless they fit, OSError."""
    found = genuine(certificate, bundle)
    if found.public_key() != key.public_key():
        raise IdentityError("the certificate is for another key")
    if (named := Certificate.read(found).identity) != owner:
        raise IdentityError(f"the certificate names {named}, expected {owner}")
    files = {
        KEY_FILE: (key_pem(key), PRIVATE_FILE),
        CA_FILE: (bundle.encode(), PUBLIC_FILE),
        CERTIFICATE_FILE: (certificate.encode(), PUBLIC_FILE),  # last: who has none has not joined
    }
    make_private_directory(folder)
    with as_owner(folder):
        if (previous := readable(folder / KEY_FILE)) is not None:
            replace_as_one(folder, {**files, PREVIOUS_KEY_FILE: (previous, PRIVATE_FILE)})
        else:
            write_together(folder, files)


def trust(folder: Path, bundle: str) -> None:
    """Trust these CAs and no other; raises IdentityError if the folder's own is not among them, OSError."""
    if authorities((folder / CA_FILE).read_text(encoding="utf-8")) != authorities(bundle):
        genuine((folder / CERTIFICATE_FILE).read_text(encoding="utf-8"), bundle)
        write_together(folder, {CA_FILE: (bundle.encode(), PUBLIC_FILE)})

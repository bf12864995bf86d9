# SPDX-License-Identifier: AGPL-3.0-or-later
"""Keys in PKCS#11 tokens: that of the CA, named by a URI (RFC 7512), and those of people's cards.

Each use is a process of its own (`hsm_worker`). A vendor's library that hangs or crashes takes only that one with it,
and no session is kept that a pulled card could spoil. Certificates are signed rarely enough for that.
"""

from __future__ import annotations

import contextlib
import hashlib
import json
import os
import ssl
import stat
import subprocess
import sys
from collections.abc import Mapping
from dataclasses import dataclass
from pathlib import Path
from typing import Any, NoReturn
from urllib.parse import unquote_to_bytes

from cryptography.exceptions import InvalidSignature
from cryptography.hazmat.primitives import serialization
from cryptography.hazmat.primitives.asymmetric import ec

SIGN_SECONDS = 8.0
GENERATE_SECONDS = 120.0
CARD_SECONDS = 60.0
"""A card may wait to be touched."""
CARD_CERTIFICATES = 16
KILL_SECONDS = 1.0
"""How long a killed worker is waited for: one that hangs in a driver does not end."""
EXAMPLE = "pkcs11:token=odyssey;object=odyssey-ca?module-path=/usr/lib/LIBRARY.so&pin-source=file:/etc/odyssey/ca.pin"
_PATH = ("token", "serial", "manufacturer", "model", "object", "id", "type")
_QUERY = ("module-path", "pin-source")

_refused: dict[str, int] = {}
"""By URI, when the file was written whose PIN the token refused. It outlives a key, which may be loaded anew."""


class HsmError(Exception):
    """The token cannot be used; the text says why, and never holds the PIN."""


@dataclass(frozen=True, slots=True)
class KeyUri:
    """Where a key is. `attributes` choose token and key; that called `id` is in hexadecimal digits."""

    text: str
    attributes: Mapping[str, str]
    module: Path
    pin_file: Path

    @classmethod
    def parse(cls, text: str) -> KeyUri:
        """Read a URI that names key, library and the file with the PIN. Raises HsmError."""
        path, _, query = text.removeprefix("pkcs11:").partition("?")
        if not text.startswith("pkcs11:"):
            raise HsmError(f"this is no PKCS#11 URI; one looks like {EXAMPLE}")
        attributes, asked = _attributes(path, ";", _PATH), _attributes(query, "&", _QUERY)
        if attributes.pop("type", "private") != "private" or not attributes.keys() & {"object", "id"}:
            raise HsmError(f"the PKCS#11 URI must name a private key by object or id, as {EXAMPLE}")
        module, pin_file = (Path(asked.get(name, "").removeprefix("file:")) for name in _QUERY)
        if not (module.is_absolute() and pin_file.is_absolute()):
            raise HsmError(f"the PKCS#11 URI needs module-path and pin-source with absolute paths, as {EXAMPLE}")
        return cls(text, attributes, module, pin_file)

    def __str__(self) -> str:
        return self.text.partition("?")[0]


def _attributes(text: str, separator: str, known: tuple[str, ...]) -> dict[str, str]:
    found: dict[str, str] = {}
    for name, _, value in (part.partition("=") for part in text.split(separator) if part):
        if name not in known or name in found:
            raise HsmError(f"the PKCS#11 URI has {name!r} where these may stand, each once: {', '.join(known)}")
        raw = unquote_to_bytes(value)
        if name != "id" and b"\0" in raw:
            raise HsmError(f"the PKCS#11 URI has a NUL in {name!r}")
        found[name] = raw.hex() if name == "id" else raw.decode(errors="replace")
    return found


class HsmKey(ec.EllipticCurvePrivateKey):
    """Signs by asking the token, which nothing else touches."""

    def __init__(self, uri: KeyUri, public: ec.EllipticCurvePublicKey, *, attended: bool = False) -> None:
        """`attended`: a person waits, so the PIN is tried although the token has counted a wrong one."""
        self.uri = uri
        self._public = public
        self._attended = attended

    @classmethod
    def generate(cls, uri: KeyUri) -> HsmKey:
        """Have the token make a key that it never gives away. Raises HsmError, also if one of that name is there."""
        public = serialization.load_der_public_key(_ask(uri, None, GENERATE_SECONDS, attended=True))
        assert isinstance(public, ec.EllipticCurvePublicKey)
        return cls(uri, public, attended=True)

    def sign(self, data: Any, signature_algorithm: ec.EllipticCurveSignatureAlgorithm) -> bytes:
        """ECDSA with SHA-256; blocks for at most SIGN_SECONDS. Raises HsmError."""
        signature = _ask(self.uri, hashlib.sha256(data).hexdigest(), SIGN_SECONDS, attended=self._attended)
        try:
            self._public.verify(signature, data, signature_algorithm)
        except InvalidSignature:
            raise HsmError(f"{self.uri} is not the key of the CA certificate; is it the right token?") from None
        return signature

    def public_key(self) -> ec.EllipticCurvePublicKey:
        return self._public

    @property
    def curve(self) -> ec.EllipticCurve:
        return self._public.curve

    @property
    def key_size(self) -> int:
        return self._public.key_size

    def _stays(self, *_: Any, **__: Any) -> NoReturn:
        raise HsmError(f"{self.uri} does not leave its token")

    exchange = private_numbers = private_bytes = __copy__ = __deepcopy__ = _stays


@dataclass(frozen=True, slots=True)
class CardCertificate:
    """A certificate, with label and `serial` of its token and the `id` of its key in hexadecimal digits."""

    token: str
    serial: str
    id: str
    pem: str


class SmartCard:
    """The cards that a library sees, or the one with a `label`. Each method raises HsmError."""

    def __init__(self, module: str | None, label: str | None = None) -> None:
        """Without a `module` it is OpenSC's."""
        usual = (one for pattern in ("lib*", "lib/*") for one in Path("/usr").glob(f"{pattern}/opensc-pkcs11.so"))
        if (found := Path(module) if module else next(usual, None)) is None:
            raise HsmError("OpenSC is not installed (Debian: opensc-pkcs11); --module names another library")
        if not found.is_file():
            raise HsmError(f"there is no library {found}")
        self._module, self._label = str(_library(found)), label

    def certificates(self) -> list[CardCertificate]:
        """Those that can be read without a PIN."""
        found = self._ask({"attributes": {"token": self._label} if self._label else {}, "list": True})
        if not found:
            raise HsmError(f"{self._module} sees no card with a certificate; plug it in, or look at --token")
        if len(found) > CARD_CERTIFICATES:
            raise HsmError(f"there are {len(found)} certificates; choose one card with --token")
        return [CardCertificate(*names, ssl.DER_cert_to_PEM_cert(bytes.fromhex(der))) for *names, der in found]  # type: ignore[call-arg]

    def sign(self, certificate: CardCertificate, pin: str, data: bytes) -> bytes:
        """The signature of the SHA-256 of `data`: ECDSA in DER, or RSASSA-PKCS1-v1_5."""
        if not pin:
            raise HsmError("the PIN is empty, and was not tried")
        attributes = {"token": certificate.token, "serial": certificate.serial, "id": certificate.id}
        digest = hashlib.sha256(data).hexdigest()
        return bytes.fromhex(self._ask({"attributes": attributes, "pin": pin, "insist": True, "digest": digest}))

    def _ask(self, request: Mapping[str, Any]) -> Any:
        answer = _work({"module": self._module, **request}, CARD_SECONDS)
        if "result" not in answer:
            raise HsmError(f"the card: {answer.get('error', 'the PIN is wrong; a few wrong ones lock it')}")
        return answer["result"]


def _library(module: Path) -> Path:
    """The file to load. odysseyd can write the URI, and must not get root's `ca issue` to run a library of its own."""
    if os.geteuid() != 0:
        return module
    try:
        real = module.resolve(strict=True)
        places = {place: place.stat() for place in (real, *real.parents)}
    except (OSError, RuntimeError) as error:  # RuntimeError: a loop of links
        raise HsmError(f"cannot load the library {module}: {error}") from error
    for place, facts in places.items():
        if facts.st_uid != 0 or (facts.st_mode & 0o022 and not (place.is_dir() and facts.st_mode & stat.S_ISVTX)):
            raise HsmError(f"root does not load {real}, for others can change {place}")
    return real


def _ask(uri: KeyUri, digest: str | None, seconds: float, *, attended: bool) -> bytes:
    """The signature of a digest; without one, the public half of a new key. Both in DER."""
    pin, written = _pin(uri.pin_file)
    if _refused.get(uri.text) != written:
        insist = attended or _refused.pop(uri.text, None) is not None  # somebody has just corrected the file
        request = {"module": str(_library(uri.module)), "attributes": uri.attributes, "pin": pin, "insist": insist}
        answer = _work({**request, "digest": digest}, seconds)
        if "result" in answer:
            return bytes.fromhex(answer["result"])
        if "error" in answer:
            raise HsmError(f"{uri}: {answer['error']}")
        _refused[uri.text] = written
    raise HsmError(f"{uri}: the PIN in {uri.pin_file} is wrong; write the right one there, a few wrong ones lock it")


def _pin(file: Path) -> tuple[str, int]:
    try:
        facts, pin = file.stat(), file.read_text(encoding="utf-8").rstrip("\r\n")
    except OSError as error:
        raise HsmError(f"cannot read the PIN of the token: {error}") from error
    except UnicodeError:
        pin = ""
    if not pin or "\n" in pin:
        raise HsmError(f"{file} must hold the PIN of the token, as one line")
    if facts.st_mode & 0o077:
        raise HsmError(f"others can read the PIN of the token: chmod 0600 {file}")
    return pin, facts.st_mtime_ns


def _work(request: Mapping[str, Any], seconds: float) -> Mapping[str, Any]:
    """Run one worker. The PIN goes by a pipe, for everybody can read arguments."""
    command = [sys.executable, "-P", str(Path(__file__).with_name("hsm_worker.py")), str(seconds + KILL_SECONDS)]
    try:
        worker = subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE)
    except OSError as error:
        return {"error": f"cannot start the process that asks the token: {error}"}
    try:
        said, _ = worker.communicate(json.dumps(request).encode(), seconds)
    except subprocess.TimeoutExpired:
        worker.kill()
        with contextlib.suppress(subprocess.TimeoutExpired):
            worker.communicate(timeout=KILL_SECONDS)
        return {"error": f"no answer within {seconds:g} s; look at the device and its daemon"}
    return json.loads(said) if said else {"error": f"its library ended with status {worker.returncode}; see the log"}

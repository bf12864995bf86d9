# SPDX-License-Identifier: AGPL-3.0-or-later
"""The person's side of signing in: which CA is trusted, the questions, and the folder that is left."""

from __future__ import annotations

import asyncio
import base64
import json
import sys
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, replace
from pathlib import Path
from typing import Any

import click

import schemas
from odyssey.cli.exits import Exit, Failure
from odyssey.cli.target import LOGIN_FILE
from odyssey.security.hsm import SmartCard
from odyssey.security.login.card import to_be_signed
from rdmp import keys
from rdmp.endpoints import Endpoint
from rdmp.enrolment import EnrolmentError, ask_trusted, first, leader
from rdmp.files import PUBLIC_FILE, write_together
from rdmp.printable import harmless
from rdmp.tls import Identity

Json = Mapping[str, Any]
QUESTIONS = 8
"""Of a RADIUS server, in one sign-in."""
PIN_ADVICE = "`odysseyctl ca show` on the machine of odysseyd prints its fingerprint, for --ca-pin"


def trusted(folder: Path, endpoints: Sequence[Endpoint], pin: str | None) -> str:
    """The CAs (PEM) without which nothing is sent: that of the `pin`, those of before, or one that the person accepts.

    Raises Failure, EnrolmentError, IdentityError, OSError.
    """
    file = folder / keys.CA_FILE
    try:
        known = keys.authorities(file.read_text(encoding="ascii")) if file.exists() and not pin else {}
    except ValueError as error:
        raise Failure(f"{file} is damaged; --ca-pin replaces it", Exit.USAGE, advice=PIN_ADVICE) from error
    if known:
        return "".join(map(keys.pem, known.values()))
    endpoint, ca = asyncio.run(leader(endpoints, pin, "--ca-pin"))
    if pin is None:
        shown = f"{endpoint.host} shows a CA with the fingerprint\n  {next(iter(keys.authorities(ca)))}\n"
        if not sys.stdin.isatty():
            text = f"the CA of {endpoint.host} is not known here, so no password is sent"
            raise Failure(text, Exit.USAGE, advice=PIN_ADVICE)
        if not click.confirm(f"{shown}Is that the one which your administrator gave you?", err=True):
            raise Failure("nothing was sent", Exit.REFUSED, advice=PIN_ADVICE)
    if not (folder / keys.CERTIFICATE_FILE).exists():  # a wrong password does not bring the question back
        write_together(folder, {keys.CA_FILE: (ca.encode(), PUBLIC_FILE)})
    return ca


def typed(prompt: str, *, echo: bool = False) -> str:
    """An answer from the terminal, else the next line of standard input: never an argument, which others can see."""
    prompt = " ".join(harmless(prompt).split()).rstrip(":")
    if sys.stdin.isatty():
        answer = str(click.prompt(prompt, hide_input=not echo, default="", show_default=False, err=True))
    elif not (line := sys.stdin.buffer.readline(2048)):
        raise Failure(f"standard input has no line for the question: {prompt}", Exit.USAGE)
    else:
        answer = line.decode(errors="surrogateescape").removesuffix("\n").removesuffix("\r")
    if len(answer) > 1024 or answer != answer.encode(errors="replace").decode():
        raise Failure("what was typed is too long, or no UTF-8; nothing was sent", Exit.USAGE)
    return answer


@dataclass(frozen=True, slots=True)
class Conversation:
    """One sign-in of `name`, at whichever of the enrolment ports is open. Methods raise EnrolmentError, Failure."""

    name: str
    endpoints: Sequence[Endpoint]
    bundle: str
    key: keys.Key

    def by_password(self) -> Json:
        """The answer that has the certificate."""
        endpoint, said = self._begin({})
        said = {**said, "prompt": f"Password of {self.name}"}
        for _ in range(QUESTIONS):
            answer = typed(said["prompt"], echo=said.get("echo", False))
            said = self._finish(endpoint, nonce=said["nonce"], csr=keys.request(self.key), answer=answer)
            if "prompt" not in said:
                return _checked("admitted", said)
            _checked("question", said)
        raise Failure(f"not signed in: the RADIUS server asks more than {QUESTIONS} questions", Exit.REFUSED)

    def by_card(self, card: SmartCard) -> Json:
        """The same; the PIN is asked for once odysseyd has found a certificate that counts. Raises HsmError too."""
        found, csr = card.certificates(), keys.request(self.key)
        endpoint, said = self._begin({"certificates": [one.pem for one in found]})
        chosen = found[min(int(said.get("index", 0)), len(found) - 1)]
        signature = card.sign(chosen, typed(f"PIN of {chosen.token}"), to_be_signed(self.name, said["nonce"], csr))
        said = self._finish(endpoint, nonce=said["nonce"], csr=csr, signature=base64.b64encode(signature).decode())
        return _checked("admitted", said)

    def _begin(self, params: Json) -> tuple[Endpoint, Json]:
        async def ask(endpoint: Endpoint) -> tuple[Endpoint, Json]:
            said = await ask_trusted(endpoint, self.bundle, "login.begin", {"name": self.name, **params})
            return endpoint, _checked("question", said)

        return asyncio.run(first(self.endpoints, ask))

    def _finish(self, endpoint: Endpoint, **params: str) -> Json:
        return asyncio.run(ask_trusted(endpoint, self.bundle, "login.finish", {"name": self.name, **params}))

    def keep(self, folder: Path, said: Json, module: str | None) -> None:
        """Write certificate and key, and for later commands where odysseyd is. Raises IdentityError, OSError."""
        remember(folder, self.name, self.endpoints, module, said["port"] - said["enrolmentPort"])
        forget(folder)
        owner = Identity(said["cluster"], "user", self.name.lower())
        keys.install(folder, owner, self.key, said["certificate"], said["ca"])


def _checked(kind: str, said: Json) -> Json:
    if faults := schemas.validate(f"login-methods#/$defs/{kind}", said):
        raise EnrolmentError(f"the answer of odysseyd cannot be used; is it of another version? {faults[0].message}")
    return said


def remember(folder: Path, name: str, enrolment: Sequence[Endpoint], module: str | None, apart: int = -1) -> None:
    """Note what `target.remembered` reads. Raises OSError.

    `module` is the library of the card: empty for OpenSC, None for a password.
    Ports may be forwarded: what was typed counts, and of odysseyd only how far its two ports lie `apart`.
    """
    servers = [replace(one, port=(one.port + apart) % 65536) for one in enrolment]
    note = {"name": name, "enrolment": _listed(enrolment), "server": _listed(servers), "card": module}
    write_together(folder, {LOGIN_FILE: (json.dumps(note, indent=2).encode(), PUBLIC_FILE)})


def forget(folder: Path) -> None:
    """Remove key and certificate. The CA and the addresses stay, for the next sign-in. Raises OSError."""
    for name in (keys.KEY_FILE, keys.CERTIFICATE_FILE):
        (folder / name).unlink(missing_ok=True)


def _listed(endpoints: Sequence[Endpoint]) -> str:
    return ",".join(str(one).removeprefix("tls:") for one in endpoints)

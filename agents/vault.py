# SPDX-License-Identifier: AGPL-3.0-or-later
"""Secrets that `odysseyctl secret set` gave to this host, and how they go on to another one. odysseyd sees no value.

Each version is a file, `<platform>/<name>/<version>`, which never changes. So nodes that are made anew from an older
revision find the value that they had. Beside it lies the salt of its commitment, by which the next host tells that it
is the value that was set.
"""

from __future__ import annotations

import contextlib
import hmac
from collections.abc import Mapping, Sequence
from pathlib import Path
from typing import Any

from rdmp.files import PRIVATE_FILE, make_private_directory, sync_directory, write_together
from rdmp.sealing import SealError, commit_to, salt_of, seal, unseal
from rdmp.tls import Identity, IdentityError, TlsFiles

METHODS = frozenset({"secrets", "keep_secret", "seal_secret", "forget_secret"})
"""Those of `schemas/agent-methods.schema.json` that are answered here."""


class SecretError(Exception):
    """A secret cannot be given to a node; the text says what to do."""


class Vault:
    """The values below `root`; `files` tell who this host is, and which CA it trusts. Raises SecretError, OSError."""

    def __init__(self, root: Path, files: TlsFiles) -> None:
        self._root = root
        self._files = files

    def answer(self, method: str, params: Mapping[str, Any]) -> Mapping[str, Any]:
        """Answer one of `METHODS`."""
        match method:
            case "secrets":
                certificate = self._files.cert.read_text(encoding="ascii")
                salted = sorted(path.name.rpartition("-")[2] for path in self._root.glob(f"*/*/{_salt('*', '*')}"))
                return {"certificate": certificate, "versions": self.versions(), "commitments": salted}
            case "keep_secret":
                return {"same": self._keep(**params)}
            case "seal_secret":
                return self._seal(**params)
            case "forget_secret":
                self._forget(params["secret"], params["versions"])
                return {}
        raise NotImplementedError(method)

    def versions(self) -> dict[str, list[str]]:
        """The versions that are here, by secret (`shop/db-password`)."""
        found: dict[str, list[str]] = {}
        for path in sorted(self._root.glob("*/*/[1-9]*")):  # a half-written one begins with a dot
            found.setdefault(f"{path.parent.parent.name}/{path.parent.name}", []).append(path.name)
        return found

    def value(self, secret: str, version: str) -> bytes:
        """One value."""
        try:
            return (self._root / secret / version).read_bytes()
        except FileNotFoundError as error:
            raise SecretError(
                f"secret {secret}: its version {version} is not on this host; odysseyctl secret ls tells who has it"
            ) from error

    def _keep(
        self, secret: str, version: str, sealed: str, before: str | None = None, commitment: str | None = None,
        salt: str = "",
    ) -> bool | None:  # fmt: skip
        """Keep a value, unless that of the version `before` is the same; None if that one is not here."""
        value = self._open(secret, sealed, _what(secret, version))
        files = {}
        if commitment is not None:
            opened = self._open(secret, salt, salt_of(_what(secret, version)))
            if commit_to(value, _what(secret, version), opened) != commitment:
                raise SecretError(f"secret {secret}: this is not the value that was set as its version {version}")
            files[_salt(version, commitment)] = (opened, PRIVATE_FILE)
        folder = self._root / secret
        same = None
        if before is not None and (folder / before).exists():
            same = hmac.compare_digest(self.value(secret, before), value)
        if same:
            return True
        if not (folder / version).exists():
            files[version] = (value, PRIVATE_FILE)  # last, so that no value is here without its salt
        elif not hmac.compare_digest(self.value(secret, version), value):
            raise SecretError(f"secret {secret}: its version {version} has another value here, and never changes")
        above = (self._root, folder.parent, folder)
        for one in above:
            make_private_directory(one)
        write_together(folder, files)
        for one in above:
            sync_directory(one.parent)
        return same

    def _open(self, secret: str, sealed: str, what: str) -> bytes:
        try:
            return unseal(sealed, what, self._files)
        except (SealError, IdentityError) as error:
            raise SecretError(f"secret {secret}: {error}") from error

    def _seal(
        self, secret: str, version: str, host: str, certificate: str, commitment: str | None = None
    ) -> dict[str, str]:
        """Seal a value for another host. That there is such a host only its certificate proves."""
        owner = Identity(self._files.identity().cluster, "agent", host)
        parts = {"sealed": (self.value(secret, version), _what(secret, version))}
        if commitment is not None:
            if not (path := self._root / secret / _salt(version, commitment)).exists():
                raise SecretError(f"secret {secret}: its version {version} came here without the salt that proves it")
            parts["salt"] = path.read_bytes(), salt_of(_what(secret, version))
        try:
            return {name: seal(*part, owner, certificate, self._files.ca) for name, part in parts.items()}
        except IdentityError as error:
            raise SecretError(f"secret {secret} does not leave this host: {error}") from error

    def _forget(self, secret: str, versions: Sequence[str]) -> None:
        folder = self._root / secret
        for version in versions:
            (folder / version).unlink(missing_ok=True)
            for salt in folder.glob(_salt(version, "*")):
                salt.unlink(missing_ok=True)
        for empty in (folder, folder.parent):
            with contextlib.suppress(OSError):  # there are others
                empty.rmdir()


def _salt(version: str, commitment: str) -> str:
    """The file of a salt. A version may have several: a call that is repeated brings another one."""
    return f"salt-{version}-{commitment}"


def _what(secret: str, version: str) -> str:
    """What a sealed value is, as odysseyctl and all agents say it."""
    return f"secret {secret} {version}"

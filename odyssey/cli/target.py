# SPDX-License-Identifier: AGPL-3.0-or-later
"""Where odysseyd is: what the command line, the environment and this machine say."""

from __future__ import annotations

import json
import os
from collections.abc import Mapping
from dataclasses import dataclass
from pathlib import Path

from odyssey.cli.exits import Exit, Failure
from odyssey.cli.parameters import DEFAULT_RECONNECT
from rdmp.defaults import default_folder
from rdmp.endpoints import Endpoint, servers
from rdmp.tls import TlsFiles

SYSTEM_SOCKET = Path("/run/odyssey/odysseyd.sock")
LAB_DIRECTORY = Path("/var/lib/odyssey-lab")
LAB_SOCKET = Path("odysseyd/odysseyd.sock")
LOGIN_FILE = "login.json"
_CA_FOLDERS = (Path("/etc/odyssey/ca"), Path("/etc/odyssey/pki/orchestrator"))
"""Where the machine of odysseyd has the certificate of its CA."""
_CA_ADVICE = "--pki DIR names a folder with ca.pem; secrets are sealed only for hosts that this CA knows"


@dataclass(frozen=True, slots=True)
class Target:
    """Where odysseyd is, and how long to look for it again when it goes away."""

    endpoints: tuple[Endpoint, ...]
    tls: TlsFiles | None
    reconnect: float = DEFAULT_RECONNECT


@dataclass(frozen=True, slots=True)
class ConnectionOptions:
    """What the user said on the command line or in the environment."""

    socket: str | None = None
    server: str | None = None
    pki: str | None = None
    reconnect: float = DEFAULT_RECONNECT

    def target(self, environment: Mapping[str, str] = os.environ) -> Target:
        """The place to connect to. Raises Failure (usage) for what cannot be one."""
        if self.socket and self.server:
            raise Failure("--socket and --server exclude each other: choose one", Exit.USAGE)
        if self.server:
            return Target(_servers(self.server), _tls_files(self._folder()), self.reconnect)
        path = Path(self.socket) if self.socket else default_socket(environment)
        # A sign-in does not take the socket's place unasked: scripts of root would end with somebody's session.
        if not self.socket and (self.pki or not os.access(path, os.W_OK)):
            folder = self.login_folder()
            if server := remembered(folder).get("server"):
                return Target(_servers(server), _tls_files(folder), self.reconnect)
            if os.path.lexists(folder / LOGIN_FILE):
                raise Failure(f"{folder / LOGIN_FILE} cannot be read; odysseyctl login NAME --server HOST", Exit.USAGE)
        return Target((Endpoint("unix", path=str(path.absolute())),), None, self.reconnect)

    def login_folder(self) -> Path:
        """Where `odysseyctl login` keeps the session."""
        return Path(self.pki) if self.pki else _own_folder("user")

    def _folder(self) -> Path:
        operator = _own_folder("operator")
        signs_in = not (operator / "cert.pem").exists() and remembered(self.login_folder())
        return self.login_folder() if self.pki or signs_in else operator


def _own_folder(role: str) -> Path:
    try:
        return default_folder(role)
    except RuntimeError as error:
        raise Failure("you have no home directory: set HOME, or name --pki or --socket", Exit.USAGE) from error


def remembered(folder: Path) -> dict[str, str]:
    """What `odysseyctl login` noted in a folder: name, server, enrolment, card. Empty if nothing can be read."""
    try:
        return {key: one for key, one in json.loads((folder / LOGIN_FILE).read_bytes()).items() if isinstance(one, str)}
    except (OSError, ValueError, AttributeError):
        return {}


def trusted_ca(options: ConnectionOptions) -> Path:
    """The certificate of the CA that this user trusts, whatever odysseyd says. Raises Failure if there is none."""
    target = options.target(os.environ)
    if target.tls is not None:
        return target.tls.ca
    socket = Path(options.socket).absolute() if options.socket else default_socket(os.environ)
    lab = socket.parent.parent / "pki/ca"
    folders = [Path(named)] if (named := options.pki or os.environ.get("ODYSSEYCTL_CA")) else [lab, *_CA_FOLDERS]
    for folder in folders:
        for name in ("trusted.pem", "ca.pem"):  # the first is beside a CA that took part in a rotation
            if (folder / name).is_file():
                return folder / name
    places = ", ".join(str(folder / "ca.pem") for folder in folders)
    raise Failure(f"there is no certificate of the cluster's CA: looked for {places}", Exit.USAGE, advice=_CA_ADVICE)


def default_socket(environment: Mapping[str, str]) -> Path:
    """The lab's socket if ODYSSEY_LAB is set; else the system's, or the default lab's if only that one exists."""
    if environment.get("ODYSSEY_LAB"):
        return Path(environment["ODYSSEY_LAB"]) / LAB_SOCKET
    lab = LAB_DIRECTORY / LAB_SOCKET
    return lab if lab.exists() and not SYSTEM_SOCKET.exists() else SYSTEM_SOCKET


def _servers(text: str) -> tuple[Endpoint, ...]:
    try:
        return servers(text)
    except ValueError as error:
        raise Failure(f"--server {text!r} must be HOST:PORT, or several with commas", Exit.USAGE) from error


def _tls_files(directory: Path) -> TlsFiles:
    """The operator's certificate; its files are named as `odysseyctl ca issue` names them."""
    files = TlsFiles(directory / "cert.pem", directory / "key.pem", directory / "ca.pem")
    if name := remembered(directory).get("name"):
        try:
            files.client_context()
        except (OSError, ValueError) as error:
            why = f"{directory} is of no use ({error})" if os.path.exists(files.cert) else "you are not signed in"
            raise Failure(f"{why}; run: odysseyctl login {name}", Exit.REFUSED) from error
    for path in (files.cert, files.key, files.ca):
        if not path.is_file():
            raise Failure(
                f"{path} is missing: --pki must name a directory with cert.pem, key.pem and ca.pem",
                Exit.USAGE,
                advice="People of a directory sign in: `odysseyctl login`. For an operator `odysseyctl host join NAME "
                "--role operator` prints the command that fetches one",
            )
    return files

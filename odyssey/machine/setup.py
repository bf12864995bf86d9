# SPDX-License-Identifier: AGPL-3.0-or-later
"""Makes this machine the first of a cluster, or a member of one. Everything raises MachineError or OSError.

Whatever can be refused is refused before the first file is written, and each step may be done twice.
"""

from __future__ import annotations

import json
import os
import socket
import time
from collections.abc import Callable, Mapping, Sequence
from pathlib import Path
from typing import Any

from odyssey.machine import inventory
from odyssey.machine.answers import Answers
from odyssey.machine.daemons import (
    AGENT,
    CONTROLLER,
    DAEMONS,
    ETC,
    ORCHESTRATOR,
    Daemon,
    MachineError,
    has_systemd,
    run,
)
from odyssey.machine.examination import of_connection
from odyssey.security.ca import CA_CERTIFICATE_FILE, CaError, CertificateAuthority
from rdmp import keys
from rdmp.endpoints import Endpoint
from rdmp.enrolment import pki_files
from rdmp.files import PUBLIC_FILE, make_private_directory, write_together
from rdmp.tls import Identity, IdentityError

CA = ETC / "ca"
INVENTORY = ETC / "inventory.jsonc"
SWITCHES = ETC / "switches"
DOCKER = Path("/etc/docker/daemon.json")
RDMP_PORT, ENROL_PORT, OPENFLOW_PORT = 7420, 7421, 6653
CONNECT_SECONDS = 15.0
"""For a member that was started to be let in."""
NODES, RESERVED_SHARE = 100, 0.1
"""Of a host in the first inventory: its most nodes, and the share of its memory that they leave alone."""
Say = Callable[[str], None]
_HEAD = "# Every setting: /usr/share/doc/odyssey/docs/configuration.md. After a change: systemctl restart {unit}\n"


def require_ready(daemon: Daemon) -> None:
    """See that this process can set up a daemon."""
    if os.geteuid() != 0:
        raise MachineError(f"only root can write {ETC} and start daemons")
    if not has_systemd():
        raise MachineError("systemd does not run on this machine, and nobody else would start the daemons")
    if not daemon.state().installed:
        raise MachineError(f"the package {daemon.package} is not installed (docs/install.md)")


def who_is(daemon: Daemon) -> Identity | None:
    """Whose certificate a daemon of this machine has; None without one that can be read."""
    try:
        return pki_files(daemon.pki).identity()
    except (OSError, IdentityError):
        return None


def require_new() -> None:
    """See that a new cluster would take no daemon out of an old one."""
    if ORCHESTRATOR.config.exists():
        raise MachineError(f"this machine is set up: {ORCHESTRATOR.config} exists")
    for daemon in DAEMONS.values():
        if (who := who_is(daemon)) is not None and not _is_ours(daemon.pki):
            raise MachineError(f"this machine has joined a cluster: {daemon.unit} is {who}")


def existing_ca() -> CertificateAuthority | None:
    """The CA that is here already: of a setup that broke off, or with its key in a token."""
    try:
        return CertificateAuthority.load(CA, attended=True) if CA.exists() and any(CA.iterdir()) else None
    except CaError as error:
        raise MachineError(f"{str(error).partition('; ')[0]}; put it right, or empty {CA} for a new cluster") from error


def _is_ours(folder: Path) -> bool:
    """Whether the CA of this machine signed the certificate in a folder."""
    try:
        keys.genuine(pki_files(folder).cert.read_text("ascii"), (CA / CA_CERTIFICATE_FILE).read_text("ascii"))
    except (OSError, ValueError):
        return False
    return True


class FirstMachine:
    """The orchestrator, and with it the controller and the agent, where their packages are here."""

    def __init__(self, answers: Answers, host: str | None, say: Say) -> None:
        """`host` is which of the hosts this machine is, if any."""
        self._answers = answers
        self._say = say
        self.members = {CONTROLLER: "controller"} if CONTROLLER.state().installed else {}
        self.members |= {AGENT: host} if host is not None else {}

    def require_possible(self) -> None:
        """Refuse what would fail half way."""
        if AGENT in self.members:
            _docker_settings()
        ports = {RDMP_PORT: ORCHESTRATOR, ENROL_PORT: ORCHESTRATOR, OPENFLOW_PORT: CONTROLLER}
        family = socket.AF_INET6 if self._answers.address.version == 6 else socket.AF_INET
        for port, daemon in ports.items():
            if daemon in (ORCHESTRATOR, *self.members) and not daemon.state().active:
                try:
                    socket.create_server((str(self._answers.address), port), family=family).close()
                except OSError as error:
                    why = os.strerror(error.errno or 0)
                    raise MachineError(f"{daemon.unit} cannot listen on {self._answers.at(port)}: {why}") from error

    def write(self, authority: CertificateAuthority | None) -> None:
        """Write all files; that of odysseyd last, by which a machine counts as set up."""
        answers = self._answers
        try:
            if authority is None:
                authority = CertificateAuthority.create(CA, answers.cluster)
                self._say(f"made the CA in {CA}")
            for daemon, name in {ORCHESTRATOR: "odysseyd", **self.members}.items():
                self._certify(authority, daemon.role, name, daemon.pki)
            make_private_directory(SWITCHES)
            for name in answers.switches:
                self._certify(authority, "switch", name, SWITCHES / name)
        except CaError as error:
            raise MachineError(str(error)) from error
        _write(INVENTORY, inventory.commented(answers, _capacity()), self._say)
        orchestrators = {"orchestrators": [f"tls:{answers.at(RDMP_PORT)}"]}
        for daemon in self.members:
            listen = {"openflow_listen": answers.at(OPENFLOW_PORT)} if daemon is CONTROLLER else {}
            _configure(daemon, {**orchestrators, **listen}, self._say)
        own = {
            "cluster": answers.cluster, "state_dir": "/var/lib/odyssey", "pki_dir": str(ORCHESTRATOR.pki),
            "ca_dir": str(CA), "unix_socket": "/run/odyssey/odysseyd.sock", "tls_listen": answers.at(RDMP_PORT),
            "enrol_listen": answers.at(ENROL_PORT),
        }  # fmt: skip
        _configure(ORCHESTRATOR, own, self._say)

    def start(self) -> None:
        """Start the daemons, and wait until they have found each other."""
        for daemon in (ORCHESTRATOR, *self.members):  # all, so that a boot brings them up whatever fails below
            run("systemctl", "enable", daemon.unit)
        ORCHESTRATOR.start()
        self._say("started odysseyd")
        for daemon in self.members:
            start_member(daemon, self._say)

    def _certify(self, authority: CertificateAuthority, role: str, name: str, folder: Path) -> None:
        """One that is there stays: a switch may have it already."""
        if _is_ours(folder) and pki_files(folder).identity() == Identity(authority.cluster, role, name):
            return
        authority.issue(role, name, folder, use_rsa=role == "switch" and self._answers.profile == "nexus9000")
        self._say(f"made the certificate of {role} {name} in {folder}")


def require_joinable(daemon: Daemon, name: str, *, force: bool) -> None:
    """Refuse, while the token is still good, what would fail after it or was pasted into the wrong window."""
    require_ready(daemon)
    if daemon is AGENT:
        _docker_settings()
    if not force and (who := who_is(daemon)) is not None and who.name != name:
        raise MachineError(f"this is {who.name}, and the command is for {name}; if it shall be {name}, add --force")


def configure_member(daemon: Daemon, enrolment: Sequence[Endpoint], say: Say) -> None:
    """Tell a member where its orchestrators are: each listens at the port before that of its enrolment."""
    if daemon.config.exists():
        say(f"kept {daemon.config}")
        return
    orchestrators = [str(Endpoint("tls", one.host, one.port - 1)) for one in enrolment]
    _configure(daemon, {"orchestrators": orchestrators}, say)


def start_member(daemon: Daemon, say: Say) -> None:
    """Start a member, and wait until it is let in."""
    if daemon is AGENT:
        _keep_containers(say)
    daemon.start()
    end = time.monotonic() + CONNECT_SECONDS
    while (found := of_connection(daemon, daemon.state())).result != "ok":
        if time.monotonic() > end:
            raise MachineError(f"{found.text}; {found.remedy}")
        time.sleep(0.2)
    say(f"started {daemon.unit}; it is connected to odysseyd")


def _docker_settings() -> dict[str, Any]:
    try:
        found = json.loads(DOCKER.read_bytes().strip() or b"{}") if DOCKER.exists() else {}
    except ValueError as error:
        raise MachineError(f"{DOCKER} is no JSON ({error}); mend it, for it has to get live-restore") from error
    if not isinstance(found, dict):
        raise MachineError(f"{DOCKER} holds no JSON object; mend it, for it has to get live-restore")
    return found


def _keep_containers(say: Say) -> None:
    """Docker takes this setting by a reload, which ends no container."""
    settings = _docker_settings()
    if settings.get("live-restore") is not True:
        DOCKER.parent.mkdir(mode=0o755, exist_ok=True)
        _write(DOCKER, json.dumps({**settings, "live-restore": True}, indent=2) + "\n", say)
        say("Docker now keeps its containers when it restarts (live-restore)")
    run("systemctl", "reload-or-restart", "docker", seconds=60)


def _configure(daemon: Daemon, values: Mapping[str, Any], say: Say) -> None:
    lines = [f"{key} = {json.dumps(value)}\n" for key, value in values.items()]  # texts and lists are the same in TOML
    _write(daemon.config, "".join([_HEAD.format(unit=daemon.unit), f"[{daemon.table}]\n", *lines]), say)


def _write(file: Path, text: str, say: Say) -> None:
    """Whole or not at all; what somebody may have written by hand stays beside it, and keeps its mode."""
    content = text.encode()
    old, mode = (file.read_bytes(), file.stat().st_mode & 0o777) if file.exists() else (None, PUBLIC_FILE)
    if old == content:
        return
    before = {} if old is None else {f"{file.name}.old": (old, mode)}
    write_together(file.parent, {**before, file.name: (content, mode)})
    say(f"wrote {file}" + (f"; the one before is {file.name}.old" if before else ""))


def _capacity() -> dict[str, int]:
    memory = os.sysconf("SC_PHYS_PAGES") * os.sysconf("SC_PAGE_SIZE") >> 20
    return {"cpus": os.cpu_count() or 1, "memoryMiB": int(memory * (1 - RESERVED_SHARE)) // 128 * 128, "nodes": NODES}

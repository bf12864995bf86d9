# SPDX-License-Identifier: AGPL-3.0-or-later
"""The daemons of the lab: `odysseyd` (or `o1` to `o3`), `controller`, `web`, each `agent-HOST`, and those of DNS."""

from __future__ import annotations

import asyncio
import signal
import sys
from collections.abc import Mapping
from dataclasses import replace
from pathlib import Path
from typing import Any

from lab import bootstrap, nameserver, netns, processes
from lab.processes import Process
from lab.settings import ENROL_PORT, NAME_SERVER, OPENFLOW_PORT, RDMP_PORT, SEVERAL, Settings
from lab.shell import LabError, run, tail, wait_until
from rdmp.client import Client
from rdmp.endpoints import Endpoint
from rdmp.rpc import RpcError

ROOT = Path(__file__).resolve().parents[1]

READY_TIMEOUT = 60.0
"""Seconds until a started daemon serves."""

CONNECT_TIMEOUT = 60.0
"""Seconds until all participants are connected."""

CALL_TIMEOUT = 60.0

CALL_POLL = 0.1
"""Seconds between two questions to odysseyd while the lab waits for something."""

JOIN_TIMEOUT = 60.0

TOKEN_LIFETIME = 600
"""Seconds for which a join token is good."""

LISTENING = "0A"
"""State of a listening socket in /proc/net/tcp (proc(5), include/net/tcp_states.h)."""

KEEPER = """
while :; do
  "$@" & echo $! > "$0.pid"
  wait $!; code=$?; echo $code >> "$0.exits"
  [ $code = 75 ] || exit
  sleep 2
done
"""
"""Starts a fenced orchestrator again as systemd/odysseyd.service does. One that was killed stays down, to be seen."""


class Daemons:
    """All daemons of one lab."""

    def __init__(self, settings: Settings) -> None:
        self._settings = settings
        agents = {f"agent-{host}": self._agent(host) for host in settings.hosts}
        self._processes: Mapping[str, Process] = {
            **{name: self._management(name, "odysseyd") for name in settings.orchestrators},
            "controller": self._management("controller", "odyssey-controller"),
            "web": self._management("web", "odyssey-web"),
            **agents,
            **(of_dns := self._of_dns()),
        }
        self.of_dns = tuple(of_dns)
        self.environments: dict[str, Mapping[str, str]] = {}
        """Variables that a daemon gets at its next starts."""

    @property
    def names(self) -> tuple[str, ...]:
        """All daemons, orchestrators first."""
        return tuple(self._processes)

    def log(self, name: str) -> Path:
        """The log file of a daemon."""
        return self._process(name).log

    def pid(self, name: str) -> int | None:
        """The process number of a daemon, or None."""
        process = self._process(name)
        return processes.pid_of(process.pidfile, process.mark)

    def start(self, name: str) -> int:
        """Start a daemon unless it runs; return its process number. It may take a moment until it serves."""
        process = replace(self._process(name), environment=self.environments.get(name, {}))
        if name == "web":
            outside = (sys.executable, "-I", str(ROOT / "lab/listening.py"), str(bootstrap.web_port(self._settings)))
            process = replace(process, argv=(*outside, *process.argv))
        if name not in SEVERAL:
            return processes.start(process)
        if self.pid(name) is None:
            self._stop_keeper(name)
            process.pidfile.write_bytes(b"")
            processes.start(_keeper(process))
            wait_until(lambda: bool(process.pidfile.read_bytes()), READY_TIMEOUT, f"{name} starts", process.log)
        return int(process.pidfile.read_bytes())

    def exits(self, name: str) -> list[int]:
        """The exit codes with which one of several orchestrators has ended by itself so far."""
        file = self._process(name).pidfile.with_suffix(".exits")
        return [int(code) for code in file.read_bytes().split()] if file.exists() else []

    def leaders(self) -> list[str]:
        """The orchestrators that run and have their port open, which only a leader has."""
        pids = {name: self.pid(name) for name in self._settings.orchestrators}
        return [name for name, pid in pids.items() if pid and not processes.frozen(pid) and listens(pid, RDMP_PORT)]

    def serving(self) -> str:
        """The orchestrator to ask: the one that leads, else the first."""
        first, *others = self._settings.orchestrators
        return next(iter(self.leaders()), first) if others else first

    def stop(self, name: str, number: signal.Signals = signal.SIGTERM) -> None:
        """Signal a daemon and wait for its end; nothing if it does not run."""
        self._stop_keeper(name)
        pid = self.pid(name)
        if pid is not None:
            processes.stop([(name, pid)], number=number)

    def stop_all(self) -> None:
        """End all daemons, agents and controller before odysseyd."""
        for name in self._settings.orchestrators:
            self._stop_keeper(name)
        running = [(name, pid) for name in reversed(self.names) if (pid := self.pid(name)) is not None]
        processes.stop(running)

    def wait_served(self, name: str) -> None:
        """Wait until an orchestrator answers, or the controller listens for switches. Raises LabError."""
        pid = self.pid(name)

        def ready() -> bool:
            if pid is None or not processes.alive(pid):
                raise LabError(f"{name} ended at once{tail(self.log(name))}")
            return listens(pid, OPENFLOW_PORT) if name == "controller" else self._answers(name)

        wait_until(ready, READY_TIMEOUT, f"{name} serves", self.log(name), poll=CALL_POLL)

    def wait_led(self) -> None:
        """Wait until an orchestrator leads and answers. Raises LabError with the end of a log."""
        first, *others = self._settings.orchestrators
        if others:
            wait_until(lambda: bool(self.leaders()), READY_TIMEOUT, "a leader", self.log(first), poll=CALL_POLL)
        self.wait_served(self.serving())

    def wait_connected(self) -> None:
        """Wait until all participants are connected to odysseyd. Raises LabError that says who is not."""
        wanted = {"controller", "names", "web", *self._settings.hosts}
        missing: set[str] = set(wanted)

        def all_there() -> bool:
            nonlocal missing
            missing = wanted - {str(peer["name"]) for peer in self.call("status", {}).get("peers", [])}
            return not missing

        try:
            wait_until(all_there, CONNECT_TIMEOUT, "all participants connected", poll=CALL_POLL)
        except LabError as error:
            first = sorted(missing)[0]
            name = f"agent-{first}" if first in self._settings.hosts else first
            raise LabError(f"not connected to odysseyd: {', '.join(sorted(missing))}{tail(self.log(name))}") from error

    def join(self, host: str) -> None:
        """Let a host's agent join with a one-time token through the enrolment port; nothing if it has joined."""
        pki = bootstrap.agent_directory(self._settings, host) / "pki"
        if (pki / "cert.pem").exists():
            return
        answer = self.call("token.create", {"role": "agent", "name": host, "ttl": TOKEN_LIFETIME})
        server = f"{self._settings.management_address(self.serving())}:{ENROL_PORT}"
        arguments = ["join", "--server", server, "--name", host, "--pki", str(pki)]
        command = [script("odysseyctl"), *arguments]
        inside = netns.inside(self._settings.netns(host), command)
        run(inside, stdin=f"{answer['token']}\n", timeout=JOIN_TIMEOUT)

    def call(
        self, method: str, params: Mapping[str, Any], timeout: float = CALL_TIMEOUT, *, at: str | None = None
    ) -> Mapping[str, Any]:
        """Ask the leader, or the orchestrator `at`, over its Unix socket. Raises LabError with its words."""
        name = at or self.serving()

        async def ask() -> Mapping[str, Any]:
            async with Client() as client:
                await client.connect(Endpoint("unix", path=str(self._settings.socket_of(name))))
                return await client.call(method, params, timeout=timeout)

        try:
            return asyncio.run(ask())
        except (RpcError, OSError) as error:
            raise LabError(f"{name}, {method}: {error}") from error

    def _stop_keeper(self, name: str) -> None:
        keeper = _keeper(self._process(name))
        if (pid := processes.pid_of(keeper.pidfile, keeper.mark)) is not None:
            processes.stop([(keeper.name, pid)])

    def _answers(self, name: str) -> bool:
        try:
            self.call("status", {}, timeout=5.0, at=name)
        except LabError:
            return False
        return True

    def _process(self, name: str) -> Process:
        try:
            return self._processes[name]
        except KeyError:
            raise LabError(f"there is no daemon {name}; there are {', '.join(self.names)}") from None

    def _management(self, name: str, program: str) -> Process:
        """An orchestrator, the controller or odyssey-web."""
        config = bootstrap.config_file(self._settings, name)
        place = name if name in SEVERAL else "mgmt"
        return self._daemon(name, config.parent, place, [program, "--config", str(config)])

    def _of_dns(self) -> Mapping[str, Process]:
        """`world` stands for the resolver of a provider; `names` is odyssey-names."""
        where, config = nameserver.places(self._settings), bootstrap.config_file(self._settings, "names")
        commands = {
            "world": nameserver.dnsdist(str(where.dnsdist_conf.with_name("world.conf"))), **nameserver.commands(where),
            "names": ["odyssey-names", "--config", str(config)],
        }  # fmt: skip
        return {
            name: self._daemon(name, where.root, "edge" if name == "world" else NAME_SERVER, words)
            for name, words in commands.items()
        }

    def _agent(self, host: str) -> Process:
        directory = bootstrap.agent_directory(self._settings, host)
        words = ["odyssey-agent", "--config", str(directory / "agent.toml")]
        process = self._daemon(f"agent-{host}", directory, host, words, log=directory.parent / "agent.log")
        return replace(process, umask=0o077)  # as its unit has it

    def _daemon(self, name: str, directory: Path, place: str, words: list[str], log: Path | None = None) -> Process:
        program, *arguments = words
        program = program if "/" in program else script(program)
        return Process(
            name=name,
            argv=tuple(netns.inside(self._settings.netns(place), [program, *arguments])),
            pidfile=directory / f"{name}.pid",
            log=log or directory / f"{name}.log",
            mark=f"{directory}/",
        )


def _keeper(process: Process) -> Process:
    """`KEEPER` around a daemon; inside its namespace, so that it ends with the lab."""
    split = process.argv.index("--") + 1
    keep = ("sh", "-c", KEEPER, str(process.pidfile.with_suffix("")))
    argv = (*process.argv[:split], *keep, *process.argv[split:])
    return replace(process, name=f"keeper of {process.name}", argv=argv, pidfile=process.pidfile.with_suffix(".keeper"))


def script(name: str) -> str:
    """A program of this package, beside the Python that runs the lab (`.venv/bin`)."""
    return str(Path(sys.executable).with_name(name))


def listens(pid: int, port: int) -> bool:
    """Tell whether somebody listens on a TCP port (IPv4) in the network namespace of a process."""
    try:
        lines = Path(f"/proc/{pid}/net/tcp").read_text(encoding="ascii").splitlines()[1:]
    except OSError:
        return False
    return any(line.split()[1].endswith(f":{port:04X}") and line.split()[3] == LISTENING for line in lines)

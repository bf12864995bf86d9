# SPDX-License-Identifier: AGPL-3.0-or-later
"""odyssey-agent: `run` keeps the nodes of this host, `join` gets the host its certificate."""

from __future__ import annotations

import argparse
import asyncio
import logging
import os
import resource
import socket
import sys
from pathlib import Path

from agents.config import Config
from agents.docker.containers import Owner
from agents.docker.driver import DockerDriver
from agents.docker.engine import DockerEngine
from agents.docker.images import Images
from agents.driver import NodeError
from agents.exchange import Exchange
from agents.metrics.figures import figures
from agents.metrics.source import load_source
from agents.participant import AgentParticipant
from agents.secrets import Secrets
from agents.vault import Vault
from rdmp import daemon
from rdmp.certificates import tell_ready
from rdmp.endpoints import servers
from rdmp.enrolment import TOKEN_VARIABLE, EnrolmentError, default_folder, enrol
from rdmp.roles import JOINING_ROLES

_log = logging.getLogger("odyssey-agent")


def main() -> None:
    """Entry point of `odyssey-agent`."""
    arguments = _parser().parse_args()
    with daemon.exits("odyssey-agent", failed=(EnrolmentError, NodeError)):
        if arguments.command == "join":
            asyncio.run(_join(arguments))
        else:
            daemon.start(arguments.config, Config, run)


def _parser() -> argparse.ArgumentParser:
    parser = argparse.ArgumentParser(prog="odyssey-agent", description="Odyssey's agent of one Docker host.")
    commands = parser.add_subparsers(dest="command", required=True)
    daemon.config_option(commands.add_parser("run", help="keep the nodes of this host"), Config)
    join = commands.add_parser("join", help="get a certificate with a one-time token of: odysseyctl host join NAME")
    join.add_argument("--server", required=True, metavar="HOST:PORT,...", help="enrolment port (7421) of each odysseyd")
    join.add_argument("--name", default=socket.gethostname(), help="this host's name (default: %(default)s)")
    join.add_argument("--role", default="agent", choices=JOINING_ROLES, help="what it joins as (default: %(default)s)")
    join.add_argument("--token", help=f"the token; `-` reads it from standard input (default: ${TOKEN_VARIABLE})")
    join.add_argument("--pki", type=Path, help="where the files go (default: where programs of the role look for them)")
    return parser


async def _join(arguments: argparse.Namespace) -> None:
    token = arguments.token or os.environ.get(TOKEN_VARIABLE, "")
    if token == "-":
        token = sys.stdin.readline()
    try:
        endpoints = servers(arguments.server)
    except ValueError as error:
        raise EnrolmentError(f"--server {arguments.server!r} must be HOST:PORT, or several with commas") from error
    folder = arguments.pki or default_folder(arguments.role)
    joined = await enrol(endpoints, token.strip(), arguments.role, arguments.name, folder)
    print(f"joined as {joined.identity}; certificate, key and CA are in {folder}")


async def run(config: Config) -> None:
    """Run the agent until SIGTERM or SIGINT; its nodes run on. Raises whatever ends it early."""
    files, most = resource.getrlimit(resource.RLIMIT_NOFILE)
    if files < most:  # measuring keeps about ten files of each node open; the systemd unit raises the limit itself
        resource.setrlimit(resource.RLIMIT_NOFILE, (most, most))
    sources = [load_source(name) for name in config.metrics.sources]
    with daemon.member(config, "agent") as member:
        engine, owner = DockerEngine(config.docker, config.engine), Owner(member.identity.cluster, member.identity.name)
        vault = Vault(config.state_dir / "secrets", member.files)
        secrets = Secrets(config.secrets_dir, config.run_dir / "secrets", vault)
        driver = DockerDriver(
            engine, owner, config.state_dir, secrets, stop_grace=config.limits.stop_grace, policy=config.workload
        )
        exchange = Exchange(member.identity, member.files, config.exchange, member.revoked)
        images = Images(engine, owner, exchange, secrets, config.state_dir)
        participant = AgentParticipant(
            driver, owner.host, member.publish, vault, config.limits, images, driver.copies(exchange), sources
        )

        async def keep() -> None:
            await participant.restored.wait()
            tell_ready(_log, f"agent of {member.identity} is ready; Docker at {config.docker}", member.files)
            await participant.background()

        await driver.open()
        exchange.open(config.listen)
        try:
            await member.serve(participant, keep(), lambda: figures(participant.sampler))
        finally:
            await exchange.close()
            await driver.close()

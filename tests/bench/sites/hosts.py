# SPDX-License-Identifier: AGPL-3.0-or-later
"""Many hosts in one process: the real agent's participant, protocol and TLS, over containers that are only names."""

from __future__ import annotations

import asyncio
import hashlib
import json
import logging
import sys
from collections.abc import Collection, Mapping, Sequence
from functools import cache
from pathlib import Path
from typing import Any

from agents.connections import Connections
from agents.participant import AgentParticipant
from agents.vault import Vault
from rdmp.endpoints import Endpoint
from rdmp.enrolment import pki_files
from rdmp.rpc import ProgressSender
from rdmp.runner import ParticipantRunner
from rdmp.tuning import collect_rarely
from tests.bench.rdmp.simulated import SharedJournal
from tests.bench.rdmp.support import Json, obey, raise_file_limit
from tests.unit.agents.fake_driver import FakeDriver


@cache
def image_id(reference: str) -> str:
    """Each name is another image, and every host has all of them."""
    return reference if reference.startswith("sha256:") else f"sha256:{hashlib.sha256(reference.encode()).hexdigest()}"


class Host(FakeDriver):
    """Nodes start at once, and nobody is connected to one that drains."""

    async def images(self, references: Sequence[str]) -> Mapping[str, str | None]:
        return {reference: image_id(reference) for reference in references}

    async def declared(self, references: Sequence[str]) -> Mapping[str, Sequence[str]]:
        return dict.fromkeys(references, ())

    async def connections(self, node: str, peers: Collection[str] = ()) -> Connections:
        return Connections(0, 0)


class Agent(AgentParticipant):
    """It has no images to tidy up."""

    async def call(self, method: str, params: Mapping[str, Any], progress: ProgressSender) -> Mapping[str, Any]:
        return {"removed": []} if method == "image_tidy" else await super().call(method, params, progress)


async def main(settings: Mapping[str, Any]) -> None:
    """Run the agents until standard input ends."""
    raise_file_limit()
    collect_rarely()
    logging.basicConfig(level=logging.ERROR)
    folder, endpoints = Path(settings["folder"]), [Endpoint.parse(one) for one in settings["orchestrators"]]
    hosts = {name: Host() for name in settings["names"]}
    journals = await SharedJournal.shared(folder / f"{min(hosts)}.journal")
    runners = []
    for name, host in hosts.items():
        files = pki_files(folder / name)
        agent = Agent(host, name, lambda topic, data: None, Vault(folder / name / "secrets", files))
        journal = SharedJournal(folder, name, journals)
        runners.append(ParticipantRunner(agent, journal, files.identity(), endpoints, files))
    tasks = [asyncio.create_task(runner.run()) for runner in runners]

    async def running(_: Json) -> Json:
        return {"nodes": [f"{name}/{node}" for name, host in hosts.items() for node in host.standing]}

    await obey({}, {"running": running})
    for task in tasks:
        task.cancel()


if __name__ == "__main__":
    asyncio.run(main(json.loads(sys.argv[1])))

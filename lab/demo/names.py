# SPDX-License-Identifier: AGPL-3.0-or-later
"""Asks the lab's name server with programs that know nothing of Odyssey: kdig of Knot, and delv of BIND."""

from __future__ import annotations

import asyncio
from pathlib import Path

from lab import nameserver
from lab.demo.world import World, WorldError
from lab.nameserver import MAIL_NAME, ZONE
from lab.settings import NAME_SERVER
from lab.topology import MAIL_SERVER, RESOLVER

SECONDS = 30.0
VALIDATED = "fully validated"


class Asker:
    """A client in a network namespace; `server` is the address at which it finds the name server."""

    def __init__(self, world: World, namespace: Path, server: str = RESOLVER) -> None:
        self._places = nameserver.places(world.lab.settings)
        self._namespace = namespace
        self._server = server

    @classmethod
    def inside(cls, world: World) -> Asker:
        """An operator in the management network."""
        return cls(world, world.lab.netns("mgmt"), world.lab.settings.management_address(NAME_SERVER))

    @classmethod
    def outside(cls, world: World) -> Asker:
        """The customer behind the border."""
        return cls(world, world.lab.netns("edge"))

    async def over_tls(self, name: str, host: str = f"ns.{ZONE}") -> list[str]:
        """The records of the answer, sorted. Raises WorldError without one, as from a server that is not `host`."""
        return await self.plain(name, "A", f"+tls-ca={self._places.certificate}", f"+tls-hostname={host}")

    async def plain(self, name: str, kind: str = "A", *options: str) -> list[str]:
        """The same by UDP."""
        return sorted((await self._run("kdig", "+short", *options, name, kind)).splitlines())

    async def validates(self, name: str, kind: str = "A", zone: str = ZONE) -> bool:
        """Whether the answer, or the denial, follows from the zone's DS record."""
        return VALIDATED in await self._run("delv", "-a", str(self._places.anchors), f"+root={zone}", name, kind)

    async def _run(self, program: str, *words: str) -> str:
        process = await asyncio.create_subprocess_exec(
            "nsenter", f"--net={self._namespace}", "timeout", str(SECONDS), program, f"@{self._server}", *words,
            stdout=asyncio.subprocess.PIPE, stderr=asyncio.subprocess.PIPE,
        )  # fmt: skip
        out, err = await process.communicate()
        if process.returncode != 0:
            raise WorldError(f"{program} {' '.join(words)}: {err.decode(errors='replace').strip()}")
        return out.decode().strip()


async def check(world: World, network: str) -> tuple[str, list[str]]:
    """Whether DNS has the nodes of a network that is not exposed, and that reaches the outside.

    Returns a line for people, and what is wrong.
    """
    nodes = await world.nodes(network, "admitted")
    name, addresses = f"{network}.{world.platform}.{ZONE}", sorted(node["address"] for node in nodes)
    inside, outside = Asker.inside(world), Asker.outside(world)
    station = next(one for one in await world.stations() if one.name == nodes[0]["node"])
    node, told = Asker(world, station.namespace), await inside.over_tls(name)
    truths = {
        f"over TLS {name} is {told}, and the admitted nodes are {addresses}": told == addresses,
        f"{name} is not valid under the zone's DS record": await inside.validates(name),
        f"the denial of nobody.{ZONE} is not valid": await inside.validates(f"nobody.{ZONE}"),
        f"the customer behind the border is told {name}": not await outside.over_tls(name),
        f"{station.name} is not told {name}": await node.plain(name) == addresses,
        f"{station.name} is not told {MAIL_NAME}": await node.plain(MAIL_NAME) == [MAIL_SERVER],
        "odysseyctl names check finds a fault": (await world.ctl("names", "check", check=False)).code == 0,
    }
    return f"{name} is {', '.join(told)}", [text for text, holds in truths.items() if not holds]

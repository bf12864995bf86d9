# SPDX-License-Identifier: AGPL-3.0-or-later
"""DNS on a lab from outside: a client that asks all the time, and how soon after an admission it is told."""

from __future__ import annotations

import asyncio
import secrets
import socket
import time
from collections.abc import AsyncIterator, Sequence
from contextlib import asynccontextmanager
from dataclasses import dataclass
from datetime import datetime
from functools import cached_property
from pathlib import Path

import dns.dnssec
import dns.message
import dns.query
import dns.rrset
from dns.rdatatype import RdataType

from lab.demo import netns
from lab.demo.world import World, WorldError, until
from lab.nameserver import ZONE
from lab.settings import NAME_SERVER
from rdmp.client import Client
from rdmp.endpoints import Endpoint

EVERY = 0.005
"""Seconds between two questions."""
LIMIT = 120.0
GOAL = 0.050
"""Seconds from an admission to its first right answer, in 19 of 20."""


@dataclass(frozen=True)
class Look:
    """The answers for the name of a network and for its SRV records, and when each came (seconds since 1970).

    They are read afterwards: all of the lab shares two processors with this client.
    """

    at: float
    wire: bytes
    srv_at: float
    srv_wire: bytes

    @cached_property
    def addresses(self) -> frozenset[str]:
        return frozenset(values(dns.message.from_wire(self.wire)))

    @cached_property
    def targets(self) -> frozenset[str]:
        return frozenset(one.split()[-1].partition(".")[0] for one in values(dns.message.from_wire(self.srv_wire)))


def values(answer: dns.message.Message) -> list[str]:
    """The records of an answer, without its signatures."""
    return sorted(str(it) for one in answer.answer if one.rdtype != RdataType.RRSIG for it in one)


def ask(opened: socket.socket, server: str, name: str, kind: str) -> dns.message.Message:
    """By UDP, with signatures."""
    return dns.query.udp(dns.message.make_query(name, kind, want_dnssec=True), server, 5, sock=opened)


def validate(answer: dns.message.Message, keys: dns.rrset.RRset) -> None:
    """Raises dns.dnssec.ValidationFailure."""
    records, signatures = sorted(answer.answer, key=lambda one: one.rdtype == RdataType.RRSIG)
    dns.dnssec.validate(records, signatures, {keys.name: keys})


def udp_socket(namespace: Path) -> socket.socket:
    return netns.open_socket(namespace, socket.AF_INET, socket.SOCK_DGRAM)


@asynccontextmanager
async def asking(world: World, network: str) -> AsyncIterator[list[Look]]:
    """Ask for a network's name and for its SRV records from the management network while the block goes on."""
    name, server = f"{network}.{world.platform}.{ZONE}", world.lab.settings.management_address(NAME_SERVER)
    looks: list[Look] = []
    going = True

    def look(opened: socket.socket) -> None:
        questions = ((name, "A"), (f"_http._tcp.{name}", "SRV"))
        address, service = (dns.message.make_query(*one, want_dnssec=True).to_wire() for one in questions)
        opened.settimeout(5)
        opened.connect((server, 53))
        while going:
            begun = time.monotonic()
            opened.send(address)
            wire, at = opened.recv(4096), time.time()
            opened.send(service)
            srv_wire = opened.recv(4096)
            looks.append(Look(at, wire, time.time(), srv_wire))
            time.sleep(max(0.0, begun + EVERY - time.monotonic()))

    with udp_socket(world.lab.netns("mgmt")) as opened:
        looking = asyncio.create_task(asyncio.to_thread(look, opened))
        try:
            yield looks
        finally:
            going = False
            await looking


@dataclass(frozen=True, slots=True)
class Admission:
    """Seconds from the event `node.admitted` until the name had the nodes, and until the SRV records had them.

    `early` are addresses that were answered before their event.
    """

    named: float
    listed: float
    early: tuple[str, ...]


async def admit(world: World, network: str, low: int, high: int) -> Sequence[Admission]:
    """Scale a network up and down again, and tell each admission. Raises WorldError, or for a wrong signature."""
    before = {node["address"] for node in await world.nodes(network, "admitted")}
    async with Client() as client:
        await client.connect(Endpoint.parse(f"unix:{world.lab.settings.unix_socket}"))
        events = await client.subscribe(["node.admitted"])
        async with asking(world, network) as looks:
            await _scale(world, client, network, high)
            told = [await asyncio.wait_for(anext(events), LIMIT) for _ in range(high - low)]

            async def has_all() -> bool:
                return bool(looks) and len(looks[-1].addresses) == len(looks[-1].targets) == high

            await until(has_all, LIMIT, lambda: f"DNS does not have {high} nodes")
        await _scale(world, client, network, low)
    with udp_socket(world.lab.netns("mgmt")) as opened:
        server = world.lab.settings.management_address(NAME_SERVER)
        keys = next(one for one in ask(opened, server, ZONE, "DNSKEY").answer if one.rdtype == RdataType.DNSKEY)
    admitted = {event.data["address"]: datetime.fromisoformat(event.time).timestamp() for event in told}
    early = {it for look in looks for it in look.addresses - before if look.at < admitted.get(it, look.at + 1)}
    found = []
    for event in told:
        address, node = event.data["address"], event.data["node"]
        first = next(look for look in looks if address in look.addresses)
        validate(dns.message.from_wire(first.wire), keys)
        listed = next(look.srv_at for look in looks if node in look.targets)
        found.append(Admission(first.at - admitted[address], listed - admitted[address], tuple(sorted(early))))
    await world.settled()
    return found


async def _scale(world: World, client: Client, network: str, count: int) -> None:
    system = {"platform": world.platform, "Network": {"name": network, "count": count}}
    call = {"SYSServiceID": "scaleNetwork", "id": f"dns-{secrets.token_hex(4)}", "data": [{"System": system}]}
    if (answer := await client.call("service.call", call, timeout=LIMIT))["state"] != "done":
        raise WorldError(f"scaling {network} to {count} ended as {answer['state']}: {answer.get('error')}")

# SPDX-License-Identifier: AGPL-3.0-or-later
"""``python -m tests.bench.scaling.admission [N]``: admit a standby node N times on a lab that is up, and time each hop.

All times are seconds since the call or event left.  Those inside a transaction are odysseyd's own (``bus trace``), on
the same clock.  A client at the border opens a connection to the node every millisecond from the decision on, and sends
one request on the first that opens.
"""

from __future__ import annotations

import argparse
import asyncio
import json
import math
import secrets
import socket
import sys
import time
from collections.abc import Awaitable, Callable, Iterator, Mapping, Sequence
from datetime import datetime
from functools import partial
from pathlib import Path
from typing import Any

from lab import Lab
from lab.demo import netns
from lab.demo.world import World, WorldError, until
from rdmp.client import Client, Subscription
from rdmp.endpoints import Endpoint
from rdmp.rpc import RpcError

PLATFORM = Path(__file__).parents[3] / "examples/balanced/platform.json"
NETWORK, PORT = "web", 8080
REQUEST = b"GET /healthz HTTP/1.0\r\n\r\n"
ANSWERED = "first answer"
TIMEOUT = 120.0  # s for a call, and until the network is at rest
KNOCK_INTERVAL = 0.001  # s
KNOCKS = 500  # after the last one the kernel's own repeats go on
REST = 0.3  # s before each call, for what the start of the standby node left to do

#: When each hop of one admission was reached, by its name.
Hops = Mapping[str, float]
#: Has a node admitted and sets the event at the decision; returns the transaction's id once that has ended.
Trigger = Callable[[asyncio.Event], Awaitable[str]]
#: What ``measure_threshold`` needs of the network: it decides as soon as a value comes.
THRESHOLD = {"metric": "event.nodes", "target": 1, "upAfter": 0, "downAfter": 5}


async def measure(world: World, count: int) -> list[Hops]:
    """Scale ``web`` of the world's platform, which is applied, from one node to two and back.  Raises WorldError."""
    found = []
    async with Client() as client:
        await client.connect(Endpoint.parse(f"unix:{world.lab.settings.unix_socket}"))
        for _ in range(count):
            await client.call("service.call", _scaling(world, 1), timeout=TIMEOUT)
            found.append(await _admit(world, partial(_call, world, client), await _standby(world)))
    return found


async def measure_threshold(world: World, count: int) -> list[Hops]:
    """The same by ``THRESHOLD``, timed from the event that breaches it.  Raises WorldError."""
    found, topic = [], f"scaling.{world.platform}.{NETWORK}"
    for _ in range(count):
        async with Client() as client:
            await client.connect(Endpoint.parse(f"unix:{world.lab.settings.unix_socket}"))
            await client.publish(topic, {"metrics": {"nodes": 1}, "seconds": TIMEOUT})
            address = await _standby(world)
            events = await client.subscribe(["tx.decided", "tx.finished"])
            found.append(await _admit(world, partial(_breach, client, topic, events), address))
    return found


def summary(admissions: Sequence[Hops]) -> dict[str, dict[str, float]]:
    """Return ``min``, ``p50`` and ``p99`` (by nearest rank) of each hop, the earliest hop first."""
    found = {}
    for name in {name for hops in admissions for name in hops}:
        times = sorted(hops[name] for hops in admissions if name in hops)
        ranks = {f"p{rank}": times[math.ceil(len(times) * rank / 100) - 1] for rank in (50, 99)}
        found[name] = {"min": times[0], **ranks}
    return dict(sorted(found.items(), key=lambda item: item[1]["p50"]))


def _scaling(world: World, count: int) -> dict[str, Any]:
    system = {"platform": world.platform, "Network": {"name": NETWORK, "count": count}}
    return {"SYSServiceID": "scaleNetwork", "id": f"bench-{secrets.token_hex(4)}", "data": [{"System": system}]}


async def _standby(world: World) -> str:
    """Wait until drain and refill are over; returns the address of the only standby node."""

    async def rests() -> bool:
        return sorted(node["phase"] for node in await world.nodes(NETWORK)) == ["admitted", "standby"]

    await until(rests, TIMEOUT, lambda: f"{NETWORK} does not have one admitted and one standby node")
    await world.settled()
    [node] = await world.nodes(NETWORK, "standby")
    await asyncio.sleep(REST)
    return str(node["address"])


async def _call(world: World, client: Client, decided: asyncio.Event) -> str:
    def progress(message: Mapping[str, Any]) -> None:
        if message.get("state") == "committed":
            decided.set()

    answer = await client.call("service.call", _scaling(world, 2), on_progress=progress, timeout=TIMEOUT)
    if answer["state"] != "done":
        raise WorldError(f"scaleNetwork {answer['id']} ended as {answer['state']}: {answer.get('error')}")
    return str(answer["transactions"][0]["id"])


async def _breach(client: Client, topic: str, events: Subscription, decided: asyncio.Event) -> str:
    async with asyncio.timeout(TIMEOUT):
        await client.publish(topic, {"metrics": {"nodes": 2}, "seconds": TIMEOUT})
        while (event := await anext(events)).topic != "tx.finished":
            decided.set()
    return str(event.data["tx"])


async def _admit(world: World, trigger: Trigger, address: str) -> Hops:
    decided = asyncio.Event()
    sockets = netns.inside(world.lab.netns("edge"), lambda: [socket.socket() for _ in range(KNOCKS)])
    asking = asyncio.create_task(_first_answer(sockets, address, decided))
    try:
        begun = time.time()
        tx = await trigger(decided)
        moments = {"end told": time.time()}
        await asyncio.wait([asking], timeout=TIMEOUT)
        if not asking.done():
            raise WorldError(f"{address} was admitted and did not answer within {TIMEOUT:g} s")
        moments |= asking.result()
    finally:
        asking.cancel()
        await asyncio.wait([asking])
        for one in sockets:
            one.close()
    moments.update(_traced(await world.ask("bus.trace", {"id": tx})))
    return {name: moment - begun for name, moment in moments.items()}


def _traced(trace: Mapping[str, Any]) -> Iterator[tuple[str, float]]:
    """Yield the hops of a transaction; hosts are not told apart, so the last agent counts."""
    for hop in trace["hops"]:
        who = "controller" if hop.get("participant") == "controller" else "agent"
        name = {"created": "planned", "vote": f"{who} voted", "decided": "decided"}.get(hop["event"])
        if hop["event"] == "done":
            name = f"{who} confirmed {hop['stage']}"
        if name is not None:
            yield name, datetime.fromisoformat(hop["at"]).timestamp()


async def _first_answer(sockets: Sequence[socket.socket], address: str, decided: asyncio.Event) -> Hops:
    loop = asyncio.get_running_loop()
    await decided.wait()
    opened = await _first_open(sockets, address)
    connected = time.time()
    await loop.sock_sendall(opened, REQUEST)
    if b" 200 " not in (head := await loop.sock_recv(opened, 64)):
        raise WorldError(f"{address} answered its first request with {head!r}")
    return {"first connection": connected, ANSWERED: time.time()}


async def _first_open(sockets: Sequence[socket.socket], address: str) -> socket.socket:
    loop = asyncio.get_running_loop()
    opened: asyncio.Future[socket.socket] = loop.create_future()

    def opens(one: socket.socket) -> None:
        if not opened.done():
            opened.set_result(one)

    tried = []
    try:
        for one in sockets:
            one.setblocking(False)
            one.connect_ex((address, PORT))
            loop.add_writer(one.fileno(), opens, one)
            tried.append(one)
            await asyncio.wait([opened], timeout=KNOCK_INTERVAL)
            if opened.done():
                break
        return await opened
    finally:
        for one in tried:
            loop.remove_writer(one.fileno())


async def _applied_and_measured(count: int) -> list[Hops]:
    world = World(Lab(), json.loads(await asyncio.to_thread(PLATFORM.read_bytes)))
    await world.settled()
    await world.ctl("platform", "apply", str(PLATFORM))
    return await measure(world, count)


def main() -> int:
    """0 when done, whatever the numbers are; 255 if it could not be done."""
    parser = argparse.ArgumentParser(prog="tests.bench.scaling.admission", description=__doc__)
    parser.add_argument("count", type=int, nargs="?", default=20, metavar="N")
    try:
        admissions = asyncio.run(_applied_and_measured(parser.parse_args().count))
    except (WorldError, RpcError, OSError) as error:
        print(f"admission: {error}", file=sys.stderr)
        return 255
    for name, times in summary(admissions).items():
        print(f"{name:32}", *(f"{rank} {1000 * seconds:7.1f} ms " for rank, seconds in times.items()))
    return 0


if __name__ == "__main__":
    sys.exit(main())

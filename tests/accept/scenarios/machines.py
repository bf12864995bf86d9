# SPDX-License-Identifier: AGPL-3.0-or-later
"""Pools on a lab whose h3 is a hypervisor: real libvirt, and the real host image under software emulation."""

from __future__ import annotations

import asyncio
import json
import re
import secrets
import signal
import tempfile
import time
from abc import abstractmethod
from collections.abc import Mapping
from contextlib import suppress
from pathlib import Path
from typing import Any

from lab import Lab, LabError, netns, processes
from lab.daemons import script
from lab.demo import matrix, policy
from lab.demo.load import Counts, Load
from lab.demo.matrix import Station
from lab.demo.world import World, until
from lab.hypervisor import HOST
from lab.settings import ENROL_PORT, MANAGEMENT_ADDRESS
from lab.shell import run, wait_until
from tests.accept.scenario import Note, Options, Report, Scenario
from tests.accept.shop import URL

EXAMPLE = Path(__file__).parents[3] / "examples/machines"
SLOW = 900.0
"""Seconds for whatever an emulated machine takes part in."""
RATE = 100.0
"""Requests a second while a cable is pulled."""
STRANGER = "odyssey-lab-h3-vm9"
SPREAD = ["h1", "h2", "h3-vm1", "h3-vm2"]
_TRY = """
import json, socket, sys
def tried(address, port):
    try:
        socket.create_connection((address, port), 5).close()
    except OSError as error:
        return isinstance(error, ConnectionRefusedError)
    return True
print(json.dumps([tried(*one) for one in json.loads(sys.argv[1])]))
"""
"""Runs in a node, and tells of each address and port whether the request to connect arrived."""


class Pooled(World):
    """The example on a lab; `check` collects what was not as promised."""

    def __init__(self, lab: Lab, folder: Path) -> None:
        super().__init__(lab, json.loads((EXAMPLE / "platform.json").read_bytes()))
        self.violations: list[str] = []
        self.folder = folder
        self.image, self.url = Path(), URL

    def check(self, holds: bool, text: str) -> None:
        self.violations += [] if holds else [text]

    async def apply(self, kind: str, document: Mapping[str, Any]) -> None:
        (file := self.folder / f"{kind}.json").write_text(json.dumps(document), encoding="utf-8")
        await self.ctl(kind, "apply", str(file), timeout=SLOW)

    async def define(self, **pool: Any) -> None:
        """Apply the inventory of the example, with these fields in its pool."""
        inventory = json.loads((EXAMPLE / "inventory.json").read_bytes())
        inventory["pools"]["vm"] |= {"image": str(self.image), **pool}
        await self.apply("inventory", inventory)

    async def scale(self, count: int) -> float:
        """`pool scale`, to its end; returns its seconds."""
        begun = time.monotonic()
        await self.ctl("pool", "scale", "vm", str(count), timeout=SLOW)
        return round(time.monotonic() - begun, 1)

    async def set_secret(self) -> None:
        """A file on the hosts does not come to a machine."""
        command = [script("odysseyctl"), "--socket", str(self.lab.settings.unix_socket)]
        await asyncio.to_thread(run, [*command, "secret", "set", "shop/db-password"], stdin=secrets.token_hex(16))

    async def hello(self, **web: Any) -> None:
        """Apply the smallest example: an emulated machine needs minutes to take in an image of the shop."""
        run(["tar", "-C", "/", "-chf", str(self.folder / "hello.tar"), "bin/busybox"])
        self.lab.engines["h1"].api.import_rootfs(self.folder / "hello.tar", "hello:1")
        document = json.loads((EXAMPLE.parent / "hello/platform.json").read_bytes())
        document["networks"]["web"] |= {"health": {"type": "tcp", "port": 8080, "timeout": 10, "deadline": 120}, **web}
        self.platform, self.url = "hello", "http://172.16.10.1:8080/"
        await self.apply("platform", document)

    async def hosts_of(self, network: str) -> list[str]:
        return sorted(node["host"] for node in await self.nodes(network, "admitted"))

    async def machines(self) -> dict[str, str]:
        """The phase of each machine."""
        return {one["machine"]: one["phase"] for one in (await self.ask("pool.list"))["pools"][0]["machines"]}

    def domains(self) -> set[str]:
        return set(self.lab.virsh("list", "--all", "--name").split())

    def qemu(self, machine: str) -> int:
        return int((self.lab.hypervisors[HOST].directory / f"run/qemu/odyssey-lab-{machine}.pid").read_bytes())

    def load(self, rate: float) -> Load:
        return Load(self.lab.netns("edge"), [self.url], rate=rate, timeout=20)

    async def stations(self) -> tuple[Station, ...]:
        """A node in a machine has the place where its frames leave that: the macvtaps on the hypervisor."""
        found = list(await super().stations())
        for node in await self.nodes():
            if "within" in node:
                cards = self.lab.virsh("domiflist", f"odyssey-lab-{node['host']}").splitlines()
                taps = tuple(line.split()[0] for line in cards if line.split()[1] == "ethernet")
                names = node["node"], node["network"], node["address"], node["mac"]
                found.append(Station(*names, self.lab.netns(HOST), taps, HOST))
        return tuple(found)


class Machines(Scenario):
    """Base: the inventory of the example is applied, and its pool has no machine."""

    async def run(self, lab: Lab, options: Options, note: Note) -> Report:
        with tempfile.TemporaryDirectory(prefix="accept-") as folder:
            world = Pooled(lab, Path(folder))
            world.image = await asyncio.to_thread(lab.hypervisor_up, HOST, note)
            await world.settled()
            await world.define()
            return Report(await self.live(world, note), tuple(world.violations))

    @abstractmethod
    async def live(self, world: Pooled, note: Note) -> Mapping[str, Any]:
        """Carry the scenario out; returns what was measured."""


async def matrix_holds(world: Pooled) -> Mapping[str, int]:
    """The demo's policy matrix over all nodes; those in machines make their own connections by `exec`."""
    stations = await world.stations()
    inside = [one for one in stations if one.host == HOST]
    mac, tags = await world.fabric_mac(), await world.foreign_tags()
    frames = await policy.send_matrix(stations, world.rules, world.taps(), fabric_mac=mac, tags=tags)
    world.check(frames.sound, f"declared frames did not arrive: {frames.controls_unseen[:5]}")
    failed, opened = await policy.connect_declared(stations, world.rules, but=inside)
    denied, leaks = await policy.connect_undeclared(stations, world.rules, but=inside)
    world.violations += [*map(str, (*frames.leaks, *leaks)), *(f"declared, but closed: {one}" for one in failed)]
    ports = {rule.target: rule.port for rule in world.rules}
    for source in inside:
        targets = [one for one in stations if one.host is not None and one != source]
        doors = json.dumps([(one.address, ports[one.network]) for one in targets])
        told = await world.ctl("exec", source.name, "--", "python3", "-c", _TRY, doors, timeout=SLOW)
        for target, arrived in zip(targets, json.loads(told.out), strict=True):
            declared = matrix.declared(source, target, "tcp", ports[target.network], world.rules)
            world.check(arrived == declared, f"{source.name} -> {target.name}: declared {declared}, open {arrived}")
            opened, denied = opened + declared, denied + (not declared)
    return {"open": opened, "closed": denied, "frames": frames.controls, "framesDenied": sum(frames.denied.values())}


async def pulled(world: Pooled, host: str) -> Counts:
    """Requests while the cable is out that the nodes of a host prefer."""
    async with world.load(RATE) as load:
        await load.reaches("start", 100)
        await asyncio.to_thread(world.lab.pull_cable, host, 0)
        await asyncio.sleep(10)
        await asyncio.to_thread(world.lab.plug_cable, host, 0)
        await asyncio.sleep(5)
        return await load.finish()


def _token(folder: Path) -> str:
    """That of a machine, which lies in its folder for the moment in which QEMU starts."""

    def read() -> bool:
        with suppress(FileNotFoundError):
            found.extend(re.findall(r"ODY1-[\w-]+", (folder / "join.json").read_text(encoding="utf-8")))
        return bool(found)

    found: list[str] = []
    wait_until(read, SLOW, "the token is handed to the machine", poll=0.005)
    return found[0]


def _join_again(world: Pooled, token: str) -> str:
    """What `odysseyctl join` says of a token."""
    words = ["join", "--server", f"{MANAGEMENT_ADDRESS}:{ENROL_PORT}", "--name", "h3-vm1", "--pki", str(world.folder)]
    try:
        return run(netns.inside(world.lab.settings.netns(HOST), [script("odysseyctl"), *words]), stdin=token)
    except LabError as error:
        return str(error)


class Comes(Machines):
    name = "machines-18"
    title = "two machines boot and join by their tokens, and lose no more to a pulled cable than a bare host"

    async def live(self, world: Pooled, note: Note) -> Mapping[str, Any]:
        scaling = asyncio.create_task(world.scale(2))
        token = await asyncio.to_thread(_token, world.lab.hypervisors[HOST].directory / "disks/odyssey-lab-h3-vm1")

        async def starting() -> bool:
            return list((await world.machines()).values()) == ["starting"] * 2

        await until(starting, 60, lambda: "two machines start")
        open_ = {one["host"] for one in (await world.ask("host.list"))["hosts"] if one["inventory"]}
        world.check(open_ == {"h1", "h2", "h3"}, f"nodes could be placed on {open_} before the machines are ready")
        note(f"two machines have joined after {(boot := await scaling)} s")
        listed = (await world.ctl("host", "ls")).out
        world.check("h3-vm1" in listed and "h3-vm2" in listed, f"host ls lacks a machine: {listed}")
        again = await asyncio.to_thread(_join_again, world, token)
        world.check("already used" in again, f"the token of h3-vm1 for a second time: {again}")
        await world.hello(scale={"min": 4, "max": 4})
        world.check((placed := await world.hosts_of("web")) == SPREAD, f"the nodes stand on {placed}")
        cables = {host: await pulled(world, host) for host in ("h2", HOST)}
        world.check(cables[HOST].failed <= cables["h2"].failed, f"lost on {HOST}: {cables[HOST].failures[:5]}")
        # A request may wait longer than the cable is out, so nodes that do not change over show here, not as failures.
        sent = cables[HOST].sent
        world.check(sent > 10 * RATE, f"only {sent} requests: nodes did not change over, or this machine is too busy")
        told = {host: {"sent": one.sent, "failed": one.failed, "slowest": one.slowest} for host, one in cables.items()}
        return {"bootSeconds": boot, "cable": told}


class Policy(Machines):
    name = "machines-policy"
    title = "the shop on bare hosts and in two machines of one hypervisor: what is declared is open, and nothing else"

    async def live(self, world: Pooled, note: Note) -> Mapping[str, Any]:
        await world.scale(2)
        await world.set_secret()
        await world.apply("platform", world.document)
        placed = {name: await world.hosts_of(name) for name in ("lb", "app")}
        world.check(placed["app"] == SPREAD and len(set(placed["lb"])) == 3, f"the nodes stand on {placed}")
        return {"placed": placed, **await matrix_holds(world)}


class Fails(Machines):
    name = "machines-19"
    title = "a pool grows for nodes without room; a machine that hangs loses its nodes, and one that dies comes back"

    async def live(self, world: Pooled, note: Note) -> Mapping[str, Any]:
        await world.define(scale={"max": 2, "downAfter": 20})
        await world.hello(placement={"labels": {"pool": "vm"}}, scale={"min": 1, "max": 1})
        world.check(await world.hosts_of("web") == ["h3-vm1"], "the pool has not grown for the node")
        note("the pool has grown by itself")
        begun = time.monotonic()
        processes.send(world.qemu("h3-vm1"), signal.SIGSTOP)

        async def node_on(*hosts: str) -> bool:
            return await world.hosts_of("web") == list(hosts)

        await until(node_on, 120, lambda: "the node of the hung machine is fenced")
        note(f"a hung machine was lost after {(lost := round(time.monotonic() - begun, 1))} s")
        await until(lambda: node_on("h3-vm2"), SLOW, lambda: "the node serves in a new machine")
        processes.send(world.qemu("h3-vm1"), signal.SIGKILL)

        async def back_and_gone() -> bool:
            return await world.machines() == {"h3-vm2": "open"} and world.domains() == {"odyssey-lab-h3-vm2"}

        await until(back_and_gone, SLOW, lambda: "the empty machine goes")
        await world.stop("odysseyd")
        before = world.qemu("h3-vm2")
        processes.send(before, signal.SIGKILL)
        begun = time.monotonic()

        async def serves() -> bool:
            async with world.load(2) as load:
                await asyncio.sleep(2)
                return (await load.finish()).ok > 0

        await until(serves, SLOW, lambda: "the machine and its node come back without odysseyd")
        return {"lostSeconds": lost, "backWithoutOrchestratorSeconds": round(time.monotonic() - begun, 1)}


class Goes(Machines):
    name = "machines-20"
    title = "the machines go under requests and none is lost; one that ignores its power button ends too"

    async def live(self, world: Pooled, note: Note) -> Mapping[str, Any]:
        by_hand = world.folder / "stranger.xml"
        small = "<memory unit='MiB'>32</memory><os><type>hvm</type></os>"
        by_hand.write_text(f"<domain type='qemu'><name>{STRANGER}</name>{small}</domain>", encoding="ascii")
        world.lab.virsh("define", str(by_hand))
        await world.scale(2)
        await world.hello(scale={"min": 4, "max": 4})
        world.check((placed := await world.hosts_of("web")) == SPREAD, f"the nodes stand on {placed}")
        async with world.load(20) as load:
            await load.reaches("start", 20)
            seconds = await world.scale(0)
            counts = await load.finish()
        note(f"the machines have gone after {seconds} s")
        world.violations += [f"lost: {text}" for text in counts.failures[:5]]
        world.check(await world.hosts_of("web") == ["h1", "h1", "h2", "h2"], "the nodes are not on the bare hosts")
        self._nothing_left(world)
        await world.scale(1)
        scaling = asyncio.create_task(world.scale(0))

        async def decided() -> bool:
            return not await world.machines()

        await until(decided, SLOW, lambda: "the machine is to be removed")
        world.lab.virsh("suspend", "odyssey-lab-h3-vm1")
        world.check(60 <= (deaf := await scaling) < 90, f"a machine that ignores its power button took {deaf} s")
        self._nothing_left(world)
        return {"seconds": seconds, "sent": counts.sent, "failed": counts.failed, "ignoringSeconds": deaf}

    @staticmethod
    def _nothing_left(world: Pooled) -> None:
        world.check(world.domains() == {STRANGER}, f"domains that are left: {world.domains()}")
        files = [str(one) for one in (world.lab.hypervisors[HOST].directory / "disks").rglob("*.qcow2")]
        world.check(not files, f"disks that are left: {files}")

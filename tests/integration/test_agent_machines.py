# SPDX-License-Identifier: AGPL-3.0-or-later
"""The agent of a hypervisor, on a real libvirtd. Its machines are one boot sector each: they speak, and halt or end."""

from __future__ import annotations

import asyncio
import json
import re
import signal
import subprocess
import tempfile
from collections.abc import AsyncIterator, Iterator, Mapping
from dataclasses import replace
from pathlib import Path
from typing import Any

import pytest

import schemas
from agents.libvirt.domain import Identity
from lab import bootstrap, netns, processes
from lab.hypervisor import BRIDGE, Libvirtd
from rdmp.records import TxRecord
from rdmp.rpc import ProgressSender
from rdmp.tls import Identity as Peer
from tests.integration.agent_support import CLUSTER, HOST, WIRE, DockerHost, docker_host, inside
from tests.integration.rdmp_support import Echo
from tests.integration.test_agent_daemon import UNIT, Site
from tests.waiting import PATIENCE, until

NAME, TOKEN = "h1-vm1", "ODY1-nobody-may-see-this"
WHO = Identity(CLUSTER, NAME, "t1")
SPEAKS = b"\xba\xf8\x03" + b"".join(bytes((0xB0, letter, 0xEE)) for letter in b"I am here\n")  # out to the serial port
HALTS = b"\xfa\xf4"  # cli; hlt
ENDS = b"\xba\x04\x06\xb8\x00\x20\xef"  # out to the register of ACPI that switches off
FOREIGN = "<domain type='qemu'><name>{}</name><memory>32768</memory><os><type>hvm</type></os></domain>"


class Odysseyd(Echo):
    """What a hypervisor asks."""

    ready = True

    async def call(self, peer: Peer, method: str, params: Mapping[str, Any], progress: ProgressSender) -> Any:
        return {"token": TOKEN} if method == "machine.token" else {"ready": self.ready, "reason": "it has not joined"}


class Hypervisor(Site):
    """The agent runs with the rights that its unit leaves it."""

    def __init__(self, folder: Path, host: DockerHost, libvirt: Libvirtd) -> None:
        super().__init__(folder, host)
        self.libvirt, self.table = libvirt, {**libvirt.table, "stop_grace": 0.5}
        self.handler = self.odysseyd = Odysseyd()
        self.limits = replace(self.limits, heartbeat=PATIENCE)  # while a test waits for virsh, the hub is silent
        (kept,) = re.findall(r"^CapabilityBoundingSet=(.*)$", UNIT, re.MULTILINE)
        bounds = ",".join(["-all", *(f"+{name.removeprefix('CAP_').lower()}" for name in kept.split())])
        self.wrapper = ("setpriv", f"--bounding-set={bounds}")
        self.image = folder / "host.qcow2"
        self.boots(SPEAKS + HALTS)

    def config(self) -> str:
        return super().config() + bootstrap.toml({"libvirt": self.table})

    def boots(self, code: bytes) -> None:
        raw = self.image.with_suffix(".raw")
        raw.write_bytes(code.ljust(510, b"\0") + b"\x55\xaa")
        subprocess.run(["qemu-img", "convert", "-f", "raw", "-O", "qcow2", raw, self.image], check=True)

    async def make(self, tx: str = "t1", deadline: float = PATIENCE, **changes: Any) -> TxRecord:
        spec = {
            "machine": NAME, "pool": "vm", "within": "h1", "image": str(self.image), "cpus": 1, "memoryMiB": 32,
            "diskGiB": 1, "nics": ["eth0", "eth1"], "fabricMac": "02:fa:00:00:00:01", "mtu": 1500, **changes,
        }  # fmt: skip
        operation = {"prepare": {"machine": spec}, "stages": {"admit": {"machine": spec["machine"]}}}
        record = TxRecord(tx, 0, 0, 0, "preparing", {"h1": operation}, ("admit",), deadline=deadline)
        return await self.hub.execute(record, lambda progress: None)

    async def remove(self, tx: str, name: str = NAME) -> TxRecord:
        return await self.transact(tx, {"prepare": None, "stages": {"stop": {"machine": name}}}, ("stop",))

    async def becomes(self, state: str) -> None:
        async def holds() -> bool:
            answer = await self.hub.call("h1", "machines", {}, 5)
            assert schemas.validate("agent-answers#/properties/machines", answer) == ()
            return bool(answer["machines"][NAME]["state"] == state)

        await until(holds, f"the machine is {state}", evidence=self.told)

    async def sees(self, *links: str) -> None:
        def holds() -> bool:
            return tuple(re.findall(r"<link state='(\w+)'", self.libvirt.virsh("dumpxml", WHO.uuid))) == links

        await until(holds, f"its cards are {links}", evidence=self.told)

    def traces(self) -> list[str]:
        files = [str(file) for file in (self.libvirt.directory / "disks").rglob("*") if not file.is_dir()]
        taps = [name for name in netns.links(HOST) if name.startswith(("odm", "vnet"))]
        return [*self.libvirt.virsh("list", "--all", "--name").split(), *files, *taps]

    def told(self) -> str:
        return (self.folder / "agent.log").read_text()


def why(record: TxRecord) -> str:
    assert record.state == "aborted"
    return str(record.reason)


@pytest.fixture(scope="module")
def host(tmp_path_factory: pytest.TempPathFactory) -> Iterator[DockerHost]:
    with docker_host(tmp_path_factory.mktemp("agt")) as made:
        yield made


@pytest.fixture(scope="module")
def libvirt(host: DockerHost) -> Iterator[Libvirtd]:
    with tempfile.TemporaryDirectory(prefix="lv") as short:  # the path of a socket
        made = Libvirtd(Path(short), HOST)
        try:
            made.up()
            yield made
        finally:
            made.down()


@pytest.fixture
async def site(host: DockerHost, libvirt: Libvirtd, tmp_path: Path) -> AsyncIterator[Hypervisor]:
    with inside(HOST):
        made = Hypervisor(tmp_path, host, libvirt)
        await made.open()
        await made.join()
        await made.start()
        yield made
        await made.close()
    host.unmount(tmp_path)


async def test_a_machine_lives_outlives_all_that_may_end_and_goes_without_a_trace(site: Hypervisor) -> None:
    virsh = site.libvirt.virsh
    made = await site.make()
    assert made.state == "committed", made.reason
    assert (await site.hub.call("h1", "observe", {}, 5))["revision"] == made.seq
    assert "PROMISC" in netns.links(HOST)["eth1"]["flags"]
    assert "there already, from transaction t1" in why(await site.make("t2"))
    kept = [file for top in (site.folder, site.libvirt.directory) for file in top.rglob("*") if file.is_file()]
    assert [file for file in kept if TOKEN.encode() in file.read_bytes()] == []

    first = virsh("domid", WHO.uuid)
    await site.end(signal.SIGKILL)
    await site.start()
    await site.becomes("running")
    assert virsh("domid", WHO.uuid) == first

    await site.end()
    virsh("destroy", WHO.uuid)  # as after a boot of the hypervisor, on which somebody has spoiled the image
    netns.ip(HOST, f"link del {WHO.tap(0)}", f"link del {WHO.tap(1)}")
    site.image.write_bytes(b"spoiled")
    await site.start()
    console = site.libvirt.directory / "disks" / WHO.domain / "console.log"
    await until(lambda: virsh("domstate", WHO.uuid) == "running" and console.read_text().count("I am here") == 2)

    gone = await site.remove("t3")
    assert gone.state == "committed" and "did not obey its power button" in str(gone.degraded)
    assert site.traces() == []
    again = await site.remove("t4")
    assert (again.state, dict(again.degraded)) == ("committed", {})


async def test_cables_are_handed_on_also_while_another_machine_hangs(site: Hypervisor) -> None:
    other = replace(WHO, name="h1-vm0", tx="t0")
    netns.ip(WIRE, "link set wire1 down")
    made = await asyncio.gather(site.make(), site.make("t0", machine=other.name))
    assert [one.state for one in made] == ["committed", "committed"]
    await site.sees("up", "down")
    hung = int((site.libvirt.directory / f"run/qemu/{other.domain}.pid").read_text())
    processes.send(hung, signal.SIGSTOP)
    netns.ip(WIRE, "link set wire1 up", "link set wire0 down")
    await site.sees("down", "up")
    processes.send(hung, signal.SIGCONT)
    await site.end(signal.SIGKILL)
    netns.ip(WIRE, "link set wire0 up")
    await site.start()
    await site.sees("up", "up")

    site.libvirt.virsh("suspend", WHO.uuid)
    await site.becomes("paused")
    libvirtd = site.libvirt.pid()
    assert libvirtd is not None
    processes.send(libvirtd, signal.SIGSTOP)
    try:
        await site.becomes("unknown")
    finally:
        processes.send(libvirtd, signal.SIGCONT)
    await asyncio.gather(site.remove("t2"), site.remove("t3", other.name))
    assert site.traces() == []


async def test_a_machine_that_does_not_get_ready_is_refused_with_its_last_words(site: Hypervisor) -> None:
    site.odysseyd.ready = False
    site.boots(SPEAKS + ENDS)
    assert re.search(r"(?s)it ended after .* it has not joined.*I am here", why(await site.make()))
    await until(lambda: site.traces() == [], evidence=site.traces)
    site.boots(HALTS)
    assert "not ready within 4 s" in why(await site.make("t2", deadline=4.0))
    await until(lambda: site.traces() == [], evidence=site.traces)


async def test_what_cannot_work_is_refused_and_a_stranger_is_left_alone(site: Hypervisor) -> None:
    assert "there is no NIC eth7" in why(await site.make("t1", nics=["eth7"]))
    assert "there is no image /none" in why(await site.make("t2", image="/none"))
    assert "too few for a disk of 1000000 GiB" in why(await site.make("t3", diskGiB=1_000_000))
    (short := site.folder / "short.qcow2").write_bytes(site.image.read_bytes()[: -(64 << 10)])
    assert "cut short, copy it again (qemu-img check: " in why(await site.make("t6", image=str(short)))
    told = await site.hub.call("h1", "checkup", {"images": {"/none": 1, str(site.image): 1}}, PATIENCE)
    assert [one["result"] for one in told["findings"] if one["check"] == "host image"] == ["fault", "ok"]
    (file := site.folder / "foreign.xml").write_text(FOREIGN.format(WHO.domain))
    site.libvirt.virsh("create", str(file))
    assert f"a domain {WHO.domain} that Odyssey has not made" in why(await site.make("t4"))
    assert (await site.remove("t5")).state == "committed"
    assert site.traces() == [WHO.domain] and site.libvirt.virsh("domstate", WHO.domain) == "running"
    site.libvirt.virsh("destroy", WHO.domain)

    (site.folder / "lacking.toml").write_text(site.config().replace(BRIDGE, "br-none"))
    _, printed = await site.command("--check", "--config", f"{site.folder}/lacking.toml")
    found = {one["check"]: (one["result"], one["text"]) for one in json.loads(printed)["findings"]}
    assert found["libvirt"][0] == "ok" and found["bridge"] == ("fault", "no bridge br-none is up")

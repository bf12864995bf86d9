# SPDX-License-Identifier: AGPL-3.0-or-later
"""The real controller in a process of its own, over switches in memory that take entries and tell their ports."""

from __future__ import annotations

import asyncio
import contextlib
import json
import sys
import time
from collections import Counter, defaultdict
from collections.abc import Mapping, Sequence
from pathlib import Path
from typing import Any

from controller.config import Config
from controller.entries.changes import Change, FlowChange, patched
from controller.entries.flows import COOKIE_OWNER_MASK, ETH_LLDP, EntryKey, FlowEntry
from controller.intent.documents import parse_intent
from controller.intent.fabric import Document, Inventory, Phase
from controller.participant import ControllerParticipant
from controller.switches.channel import CountedEntry, FlowReading
from controller.switches.ports import PortCounters
from controller.switches.tenure import Tenure
from rdmp import lldp
from rdmp.endpoints import Endpoint
from rdmp.enrolment import pki_files
from rdmp.process import log_to_stderr
from rdmp.runner import ParticipantRunner
from rdmp.tuning import collect_rarely
from tests.bench.rdmp.support import Json, obey
from tests.bench.sites.world import LOST
from tests.unit.controller.fake_switch import FakeSwitch

TICK = 0.05  # seconds
HOST_MAC = bytes.fromhex("02aa00000001")


class StandIn(FakeSwitch):
    """A switch that has cables, and takes little of the processor that is measured."""

    def __init__(self, name: str, fabric: Fabric) -> None:
        super().__init__(fabric.inventory.switches[name].datapath_id)
        self.trunks = fabric.inventory.trunks(name)
        self.owned: defaultdict[int, dict[EntryKey, FlowEntry]] = defaultdict(dict)
        self.entries: dict[EntryKey, FlowEntry] = {}
        self._fabric = fabric
        self._answered = 0
        for number in fabric.inventory.ports(name):
            self.port(number, True)

    async def apply(self, changes: Sequence[Change]) -> None:
        await asyncio.sleep(0)
        self._check()
        self._fabric.counts["sent"] += len(changes)
        for change in changes:
            if isinstance(change, FlowChange) and not (entry := change.entry).seconds:
                if (old := self.entries.pop(entry.key, None)) is not None:
                    del self.owned[old.owner][old.key]
                if change.op == "+":
                    self.entries[entry.key] = self.owned[entry.owner][entry.key] = entry
        if others := [change for change in changes if not isinstance(change, FlowChange)]:
            self.tables = patched(self.tables, others)

    async def read_flows(self, cookie: int = 0, mask: int = 0) -> FlowReading:
        async with self._fabric.reading if not mask else contextlib.nullcontext():
            await asyncio.sleep(0)
        self._check()
        held = self.owned[cookie] if mask == COOKIE_OWNER_MASK else self.entries
        found = tuple(CountedEntry(one, 0, 0, 1.0) for one in held.values() if one.cookie & mask == cookie & mask)
        self._fabric.counts["read"] += len(found)
        return FlowReading(found, 0)

    async def send_packets(self, packets: Sequence[tuple[int, bytes]], *, inward: bool = False) -> None:
        """What leaves by a trunk is heard at its far end, and a host answers announcements and pings."""
        self._check()
        for number, frame in packets:
            if (far := self.trunks.get(number)) is not None:
                self._fabric.switches[far.switch].hear(far.number, frame)
            elif frame[12:14] != ETH_LLDP.to_bytes(2):
                self._answered += 1
                self.counted[number] = PortCounters(number, self._answered, 0, 0, 0, 0, 0, 0, 0, 1.0)
            elif (heard := lldp.parse(frame)) is not None:
                self.hear(number, lldp.answer(heard, HOST_MAC, "eth"))

    def hear(self, number: int, frame: bytes) -> None:
        """A frame arrives."""
        if not self.is_closed and ETH_LLDP in self.listeners:
            self.listeners[ETH_LLDP](number, frame)


class Fabric:
    """All switches, and what the benchmark asks of them."""

    def __init__(self, inventory: Inventory, controller: ControllerParticipant) -> None:
        self.inventory = inventory
        self.reading = asyncio.Lock()
        """Whole tables of real switches arrive one after the other, not all in one turn of the event loop."""
        self.counts = Counter[str](sent=0, read=0)
        self.switches = {name: StandIn(name, self) for name in inventory.switches}
        self._controller = controller
        self._longest = 0.0

    async def serve(self) -> None:
        """Connect every switch."""
        await self._controller.restored.wait()
        await asyncio.gather(*(self._controller.switches.connected(*one) for one in self.switches.items()))

    async def watch(self) -> None:
        """Note how long the event loop does nothing else than one thing, by the processor: others may use it too."""
        while True:
            before = time.thread_time()
            await asyncio.sleep(TICK)
            self._longest = max(self._longest, time.thread_time() - before)

    async def cut(self, _: Json) -> Json:
        """The leaves of a rack lose their power, and the spines the carrier."""
        for name, switch in self.switches.items():
            if name.startswith(f"{LOST}-"):
                switch.close("no power")
                for far in switch.trunks.values():
                    self.switches[far.switch].port(far.number, False)
        return {}

    async def usage(self, _: Json) -> Json:
        """Entries that were sent and read so far."""
        return dict(self.counts)

    async def serving(self, _: Json) -> Json:
        """How many nodes are admitted outside of the rack that is to be lost, and how many come or go."""
        nodes = self._controller.switches.target.intent.bindings.values()
        hosts = [one.host for one in nodes if one.phase is Phase.ADMITTED]
        return {"nodes": sum(not host.startswith(f"{LOST}-") for host in hosts), "moving": len(nodes) - len(hosts)}

    async def held(self, _: Json) -> Json:
        """The digest of the intent, the entries of the fullest switch, and who holds others than it should."""
        wanted, wrong, seen = self._controller.switches.target.tables, [], await self._controller.observe()
        for name, switch in self.switches.items():
            await asyncio.sleep(0)
            holds = switch.entries == dict(wanted[name].entries.items()) and switch.tables.groups == wanted[name].groups
            wrong += [] if holds or switch.is_closed else [name]
        fullest = max(len(switch.entries) for switch in self.switches.values())
        return {"digest": seen["intentDigest"], "fullest": fullest, "wrong": wrong, "longest": self._longest}


async def main(settings: Mapping[str, Any]) -> None:
    """Run with the default settings until standard input ends."""
    collect_rarely()
    log_to_stderr("ERROR")
    folder, usual = Path(settings["folder"]), Config(orchestrators=())
    files, endpoints = pki_files(folder), [Endpoint.parse(one) for one in settings["orchestrators"]]
    controller = ControllerParticipant(
        lambda topic, data: runner.publish(topic, {"controller": "controller", **data}), Tenure(folder / "tenure.json"),
        allow_absent=usual.allow_absent_switches, verify_seconds=usual.verify_seconds,
        wait_seconds=usual.switch_wait_seconds, lldp_seconds=usual.lldp_seconds,
    )  # fmt: skip
    runner: ParticipantRunner = ParticipantRunner(controller, folder / "journal", files.identity(), endpoints, files)
    inventory = parse_intent({"inventory": Document(settings["inventory"], 0)}).inventory
    assert inventory is not None
    fabric = Fabric(inventory, controller)
    tasks = [asyncio.create_task(one) for one in (runner.run(), fabric.serve(), fabric.watch())]
    await obey({}, {"cut": fabric.cut, "usage": fabric.usage, "serving": fabric.serving, "held": fabric.held})
    for task in tasks:
        task.cancel()


if __name__ == "__main__":
    asyncio.run(main(json.loads(sys.argv[1])))

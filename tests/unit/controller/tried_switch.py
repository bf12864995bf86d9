# SPDX-License-Identifier: AGPL-3.0-or-later
"""A switch in memory that can be probed: it forwards, and does as much or as little as one that can be bought."""

from __future__ import annotations

from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass, field
from typing import Any

import pytest

from controller.compile.evaluate import matches
from controller.entries.changes import Change, FlowChange, patched
from controller.entries.flows import (
    FIELDS,
    Action,
    FlowEntry,
    Goto,
    Metered,
    Output,
    OutputInPort,
    PopVlan,
    PushVlan,
    SetField,
    TableSet,
    ToController,
    ToGroup,
    full_mask,
    match,
)
from controller.switches.channel import ChannelError, CountedEntry, FlowReading
from controller.switches.device import Device, Rejection, RoleAnswer
from controller.switches.ports import PortCounters
from tests.unit.controller.fake_switch import FakeSwitch

PORTS = (1, 2, 3, 101)


@dataclass(frozen=True)
class Model:
    """What a device takes: ``compares`` fields, those of ``masks`` in part; ``does`` actions, and ``sets`` fields."""

    tables: int = 254
    compares: frozenset[str] = frozenset(FIELDS)
    masks: frozenset[str] = frozenset(FIELDS)
    does: tuple[type[Action], ...] | None = None
    sets: frozenset[str] = frozenset(FIELDS)
    groups: bool = True
    bundles: bool = True

    def refuses(self, change: Change) -> bool:
        """Tell whether the device answers with an error."""
        if change.op == "-":
            return False
        if not isinstance(change, FlowChange):
            return not self.groups
        entry = change.entry
        terms = all(name in self.compares and (mask == full_mask(name) or name in self.masks)
                    for name, _, mask in entry.match.terms)  # fmt: skip
        return not (entry.table < self.tables and terms and all(map(self._takes, entry.actions)))

    def _takes(self, action: Action) -> bool:
        able = self.does is None or isinstance(action, self.does)
        return able and (not isinstance(action, SetField) or action.name in self.sets)


_ADDRESSES = frozenset({"ipv4_src", "ipv4_dst"})
_PORTS = frozenset({"tcp_src", "tcp_dst", "udp_src", "udp_dst"})
_FRAME = frozenset({"in_port", "vlan_vid", "eth_src", "eth_dst", "eth_type", "ip_proto"})
_REWRITES = frozenset({"vlan_vid", "eth_src", "eth_dst"})
_IPV6 = frozenset({"ipv6_src", "ipv6_dst"})
_ICMP = frozenset({"icmpv4_type", "icmpv6_type"})
_NICIRA = frozenset({"tcp_flags", "ip_frag", *(name for name in FIELDS if name.startswith("reg"))})

OPEN_VSWITCH = Model()
#: Table 0 of pipeline 201, as in ``docs/fabric.md``, "Nexus 9000".
NEXUS = Model(
    tables=1, compares=_FRAME | _ADDRESSES | _PORTS, masks=_ADDRESSES, does=(SetField, PopVlan, Output, ToController),
    sets=_REWRITES, groups=False, bundles=False,
)  # fmt: skip
ALLIED_TELESIS = Model(
    tables=8, compares=_FRAME | _ADDRESSES | _IPV6 | _PORTS | _ICMP, masks=_ADDRESSES | _IPV6 | {"eth_dst"},
    does=(SetField, PushVlan, PopVlan, Output, OutputInPort, ToController, Goto), sets=_REWRITES, groups=False,
    bundles=False,
)  # fmt: skip
#: All of OpenFlow 1.3, and nothing of Open vSwitch's own.
CATALYST = Model(
    tables=9, compares=frozenset(FIELDS) - _NICIRA, masks=frozenset(FIELDS) - _NICIRA, sets=frozenset(FIELDS) - _NICIRA,
    does=(SetField, PushVlan, PopVlan, Output, OutputInPort, ToController, Goto, ToGroup, Metered), bundles=False,
)  # fmt: skip
USELESS = Model(tables=1, compares=frozenset(), does=(), groups=False, bundles=False)


class TriedSwitch(FakeSwitch):
    """A switch that forwards: ``refuses`` tells which changes it refuses, ``room`` how many entries fit."""

    def __init__(
        self, tables: TableSet, refuses: Callable[[Change], bool] | None = None, model: Model = OPEN_VSWITCH
    ) -> None:
        super().__init__(1, tables)
        self.model = model
        self.refuses = refuses or model.refuses
        self.room = 10**6
        self.reflects = True
        self.late: list[Change] = []  # what a barrier that is not honoured leaves for later
        self.honours = True
        self.generation = 7
        self.checks_generation = True
        self.hits: dict[Any, int] = {}
        self.left = dict.fromkeys(PORTS, 0)
        self.lost_after: int | None = None
        self.floods = False  # what no entry matches
        self.floods_untagged_only = False
        self.deaf: set[int] = set()  # ports whose frames meet no entry that names them
        self.injects = True

    def device(self) -> Device:
        return TriedDevice(self)

    async def read_flows(self, cookie: int = 0, mask: int = 0) -> FlowReading:
        found = (await super().read_flows(cookie, mask)).entries
        counted = (CountedEntry(one.entry, self.hits.get(one.entry, 0), 0, 1.0) for one in found)
        return FlowReading(tuple(counted), 0)

    async def read_port_counters(self) -> tuple[PortCounters, ...]:
        self._check()
        return tuple(PortCounters(port, 0, sent, 0, 0, 0, 0, 0, 0, 1.0) for port, sent in self.left.items())


@dataclass
class TriedDevice(Device):
    """What a probe sees of it."""

    switch: TriedSwitch
    tried: list[Change] = field(default_factory=list)

    async def tables(self) -> int:
        return self.switch.model.tables

    async def attempt(self, changes: Sequence[Change]) -> Mapping[int, Rejection]:
        switch, refused = self.switch, {}
        switch._check()
        if switch.lost_after is not None:
            switch.lost_after -= 1
            if switch.lost_after < 0:
                switch.close("it restarts")
                switch._check()
        switch.tables, switch.late = patched(switch.tables, switch.late), []
        for number, change in enumerate(changes):
            full = isinstance(change, FlowChange) and change.op == "+" and len(switch.tables.entries) >= switch.room
            if switch.refuses(change) or full:
                refused[number] = Rejection("TABLE_FULL" if full else "BAD", full)
            elif switch.honours:
                switch.tables = patched(switch.tables, [change])
            else:
                switch.late.append(change)
        switch.hits = {entry: count for entry, count in switch.hits.items() if entry.key in switch.tables.entries}
        return refused

    async def bundle(self, changes: Sequence[Change]) -> None:
        if not self.switch.model.bundles:
            raise ChannelError("BAD_EXPERIMENTER")
        await self.attempt(changes)

    async def inject(self, port: int, frame: bytes, count: int) -> None:
        switch = self.switch
        switch._check()
        if not switch.injects:
            raise ChannelError("BAD_OUT_PORT")
        tagged = frame[12:14] == b"\x81\x00"
        packet = {
            "in_port": 0 if port in switch.deaf else port,
            "vlan_vid": 0x1000 | int.from_bytes(frame[14:16]) if tagged else 0,
            "eth_type": int.from_bytes(frame[16:18] if tagged else frame[12:14]),
            "eth_dst": int.from_bytes(frame[:6]),
        }
        hits = [one for one in switch.tables if one.table == 0 and matches(one.match, packet)]
        for entry in sorted(hits, key=lambda one: -one.priority)[:1]:
            switch.hits[entry] = switch.hits.get(entry, 0) + count
            if switch.reflects and OutputInPort() in entry.actions:
                switch.left[port] += count
        if not hits and switch.floods and not (tagged and switch.floods_untagged_only):
            for other in switch.left.keys() - {port}:
                switch.left[other] += count

    async def ask_role(self) -> RoleAnswer:
        return RoleAnswer("master", self.switch.generation)

    async def try_master(self, generation: int) -> RoleAnswer:
        if generation < self.switch.generation and self.switch.checks_generation:
            return RoleAnswer("unchanged", None, "STALE")
        self.switch.generation = generation
        return RoleAnswer("master", generation)


def hurry(monkeypatch: pytest.MonkeyPatch) -> None:
    """Let a probe wait for nothing: this switch counts at once."""
    for name, seconds in (("LISTEN_SECONDS", 0.001), ("LOOK_SECONDS", 0.001), ("SEE_SECONDS", 0.003)):
        monkeypatch.setattr(f"controller.probe.packets.{name}", seconds)
    monkeypatch.setattr("controller.probe.switch.LOOK_SECONDS", 0.001)
    monkeypatch.setattr("controller.probe.switch.COUNT_SECONDS", 0.003)


def lowest() -> FlowEntry:
    """Return an entry of ours that drops whatever meets no other one."""
    return FlowEntry(0, 1, match(), (), 0x0D << 56)

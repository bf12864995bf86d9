# SPDX-License-Identifier: AGPL-3.0-or-later
"""What passes between networks and over ports just now, for whoever keeps looking.

Only the entries of policies are read: there are a few for each dependency, however many nodes there are.
"""

from __future__ import annotations

import asyncio
import contextlib
import math
import time
from collections import Counter, deque
from collections.abc import Iterable, Mapping
from dataclasses import dataclass
from typing import Any

from controller.answers.report import load
from controller.compile.compiler import Compilation
from controller.entries.flows import COOKIE_KIND_MASK, OUR_TAG, EntryKey, Kind
from controller.profiles import Use
from controller.switches.channel import ChannelError, CountedEntry
from controller.switches.counters import ends
from controller.switches.ports import PortCounters
from controller.switches.switches import Switches

Json = Mapping[str, Any]
PAUSE_SECONDS = 1.8
"""The least between two readings: a little less than odysseyd waits, so that each of its questions gets a new one."""
LONGEST_PAUSE = 20.0
SHARE = 0.1
"""Of the controller's time that readings may take; the pause grows until it is so."""
WINDOW_SECONDS = 7.0
"""Rates are means over at least so long: Open vSwitch brings counters up to date twice a second, so a mean over 2 s
may be wrong by a quarter."""
ANSWER_SECONDS = 1.0
"""A switch that takes longer keeps no other from being told."""
_POLICIES = OUR_TAG << 56 | Kind.POLICY << 48
_PASSED = frozenset({Use.OPENED, Use.RETURNED})


@dataclass(frozen=True, slots=True)
class _Reading:
    """One switch at `time` (monotonic); packets and bytes by the key of a policy, since the first reading."""

    time: float
    packets: Counter[str]
    octets: Counter[str]
    ports: Mapping[int, PortCounters]


class Window:
    """The last readings of one switch. It has no clock: whoever adds one tells its time."""

    def __init__(self) -> None:
        self.readings: deque[_Reading] = deque()
        self._entries: Mapping[EntryKey, CountedEntry] = {}

    def add(
        self, now: float, entries: Iterable[tuple[str, CountedEntry]], ports: Iterable[PortCounters], gap: float
    ) -> None:
        """Take the entries that let pass, each with its policy; after a pause of `gap` seconds it begins anew."""
        if self.readings and now - self.readings[-1].time > gap:
            self.readings.clear()
        last = self.readings[-1] if self.readings else _Reading(now, Counter(), Counter(), {})
        packets, octets, found = last.packets.copy(), last.octets.copy(), {}
        for policy, counted in entries:
            before = self._entries.get(counted.entry.key)
            if before is not None and counted.packets >= before.packets:  # else it is new, or its switch has restarted
                packets[policy] -= before.packets
                octets[policy] -= min(before.octets, counted.octets)
            packets[policy] += counted.packets
            octets[policy] += counted.octets
            found[counted.entry.key] = counted
        self._entries = found
        self.readings.append(_Reading(now, packets, octets, {one.number: one for one in ports}))
        while len(self.readings) > 2 and now - self.readings[1].time >= WINDOW_SECONDS:
            self.readings.popleft()

    @property
    def seconds(self) -> float:
        """Over how long rates are; 0 before the second reading."""
        return self.readings[-1].time - self.readings[0].time if self.readings else 0.0

    def rate(self, policy: str) -> tuple[float, float]:
        """Bits and packets a second."""
        first, last = self.readings[0], self.readings[-1]
        octets, packets = last.octets[policy] - first.octets[policy], last.packets[policy] - first.packets[policy]
        return octets * 8 / self.seconds, packets / self.seconds

    def loads(self) -> Json:
        """`rxRate` and `txRate` in bit/s, by port."""
        first, last = self.readings[0], self.readings[-1]
        return {str(number): load(first.ports.get(number), now) for number, now in last.ports.items()}


class Traffic:
    """Reads the switches when it is asked, and not more often because more ask."""

    def __init__(self, switches: Switches) -> None:
        self._switches = switches
        self._windows: dict[str, Window] = {}
        self._reading: dict[str, asyncio.Task[None]] = {}
        self._began = -math.inf
        self._pause = PAUSE_SECONDS

    async def rates(self, _params: Json) -> Json:
        """Return `tiers` (bit/s and packets/s of each policy, both directions), and the load of `ports` by switch.

        `unread` are switches whose part is missing; before the second reading of any switch `seconds` is 0.
        """
        if time.monotonic() - self._began >= self._pause:
            await self._read_all()
        compilation, oldest = self._switches.target, self._began - 1.5 * self._pause
        read = {name: one for name, one in self._windows.items() if one.seconds and one.readings[-1].time >= oldest}
        tiers = []
        for key, policy in compilation.intent.policies.items() if read else ():
            bits, packets = map(sum, zip(*(window.rate(key) for window in read.values()), strict=True))
            tiers.append({**ends(policy), "bits": round(bits), "packets": round(packets, 1)})
        return {
            "seconds": round(max((window.seconds for window in read.values()), default=0), 1), "tiers": tiers,
            "ports": {name: window.loads() for name, window in read.items()},
            "unread": sorted(compilation.tables.keys() - read.keys()),
        }  # fmt: skip

    async def _read_all(self) -> None:
        compilation, self._began, used = self._switches.target, time.monotonic(), time.process_time()
        self._windows = {name: self._windows.get(name) or Window() for name in compilation.tables}
        self._reading = {name: task for name, task in self._reading.items() if not task.done()}
        begun = {
            name: asyncio.create_task(self._read(name, compilation), name=f"traffic of {name}")
            for name in compilation.tables.keys() - self._reading.keys()
        }
        self._reading |= begun
        if begun:
            await asyncio.wait(begun.values(), timeout=ANSWER_SECONDS)
        self._pause = min(max(PAUSE_SECONDS, (time.process_time() - used) / SHARE), LONGEST_PAUSE)

    async def _read(self, name: str, compilation: Compilation) -> None:
        if (connection := self._switches.connection(name)) is None:
            return
        window, profile, gap = self._windows[name], compilation.profile(name), self._pause + WINDOW_SECONDS
        with contextlib.suppress(ChannelError):  # it is being lost, and so will be unread
            flows = await connection.channel.read_flows(_POLICIES, COOKIE_KIND_MASK)
            now = time.monotonic()
            self._switches.readings["traffic"] += 1
            passed = [
                (compilation.owners.get(one.entry.owner, ""), one)
                for one in flows.entries if one.packets and not _PASSED.isdisjoint(profile.uses(one.entry))
            ]  # fmt: skip
            window.add(now, passed, await connection.channel.read_port_counters(), gap)

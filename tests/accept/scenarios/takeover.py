# SPDX-License-Identifier: AGPL-3.0-or-later
"""The leader dies, stops, hangs or is cut off, and exactly one other takes its place."""

from __future__ import annotations

import asyncio
import contextlib
import os
import random
import signal
import statistics
import time

from lab import Lab, netns, topology
from lab.demo.world import SETTLE_TIMEOUT, WorldError, finish_ctl, until
from lab.settings import LEASE
from rdmp.rpc import RpcError
from tests.accept.plane import Plane, StateScenario, shift_clock
from tests.accept.scenario import Note, Options

KILLS = 50
KILLS_A_MINUTE = 10
STOPS = 3
LOOK = 0.01
"""Seconds between two looks for a moment that is short."""


async def begun(plane: Plane, call: str, count: int) -> asyncio.subprocess.Process:
    """Start to scale the application, and return the running command as soon as its first transaction exists."""
    leader = await plane.leader()
    command = await plane.start_ctl("network", "scale", "shop/app", str(count), "--id", call)
    end = time.monotonic() + SETTLE_TIMEOUT
    while command.returncode is None and time.monotonic() < end:
        with contextlib.suppress(RpcError):
            await plane.ask("tx.show", {"id": f"{call}.1"}, at=leader)
            return command
        await asyncio.sleep(LOOK)
    raise WorldError(f"call {call} was not seen at work: {(await finish_ctl(command, [call])).reason()}")


async def ends_well(plane: Plane, command: asyncio.subprocess.Process, count: int) -> None:
    """The command of `begun` ends with 0, and its nodes are admitted."""
    result = await finish_ctl(command, ["network", "scale"])
    plane.check(result.code == 0, f"the running command ended with {result.code}: {result.reason()}")
    admitted = len(await plane.nodes("app", "admitted"))
    plane.check(admitted == count, f"{admitted} nodes are admitted, not {count}")


async def followed(plane: Plane, old: str, epoch: int, within: float) -> float:
    """Wait until another one than `old`, who led under `epoch`, says that it leads; returns how many leases it took."""
    since = time.monotonic()
    others = [name for name in plane.orchestrators if name != old]
    epochs: list[int] = []

    async def look() -> bool:
        for name in set(others).intersection(plane.lab.daemons.leaders()):
            epochs.append((await plane.ask("status", at=name))["epoch"])
        return bool(epochs)

    await until(look, SETTLE_TIMEOUT, lambda: f"somebody follows {old}")
    leases = round((time.monotonic() - since) / LEASE, 2)
    plane.check(epochs == [epoch + 1], f"epoch {epoch} of {old} was followed by {epochs}")
    plane.check(leases <= within, f"{old} was followed after {leases} leases, not within {within:g}")
    return leases


async def dies_in_the_middle(plane: Plane, call: str, count: int) -> None:
    """Kill the leader in the first transaction of a call."""
    leader, epoch = await plane.leader(), await plane.epoch()
    command = await begun(plane, call, count)
    plane.signal(leader, signal.SIGKILL)
    plane.measured.setdefault("takeover_leases", []).append(await followed(plane, leader, epoch, within=2))
    await ends_well(plane, command, count)
    status = (await plane.ctl("status", "-o", "json", check=False)).json()
    shown = status["name"], status["epoch"]
    plane.check(shown == (await plane.leader(), epoch + 1), f"status shows {shown} after epoch {epoch}")


class LeaderDies(StateScenario):
    name = "state-1"
    title = "the leader dies in the middle of a call, and the same command ends well"

    async def play(self, plane: Plane, options: Options, note: Note) -> None:
        await dies_in_the_middle(plane, "s1", 5)


class LeaderDiesOnMongoDB(LeaderDies):
    name = "state-mongodb-1"
    store = "mongodb"


class OnePlace(StateScenario):
    name = "state-5"
    title = "the leader is killed fifty times, and each time exactly one of two standbys follows"

    async def play(self, plane: Plane, options: Options, note: Note) -> None:
        kills = max(1, min(KILLS, round(KILLS_A_MINUTE * options.minutes)))
        chance, epoch = random.Random(options.seed), await plane.epoch()
        for number, turns, within in ((signal.SIGKILL, kills, 2.0), (signal.SIGTERM, STOPS, 0.5)):
            leases = []
            for _ in range(turns):
                await asyncio.sleep(chance.uniform(0, LEASE / 5))  # anywhere between two signs of life
                leader = await plane.leader()
                plane.signal(leader, number)
                leases.append(await followed(plane, leader, epoch, within))
                note(f"{number.name} for {leader} in epoch {epoch}: followed after {leases[-1]} leases")
                await plane.restart(leader)
                epoch += 1
            median = round(statistics.median(leases), 2)
            plane.measured[number.name] = {"turns": turns, "median": median, "most": max(leases)}
        plane.check(await plane.epoch() == epoch, "somebody took over from a leader that lived")
        fenced = [name for name in plane.orchestrators if os.EX_TEMPFAIL in plane.lab.daemons.exits(name)]
        plane.check(not fenced, f"{fenced} led beside another one, and were fenced")


class ClocksLie(StateScenario):
    name = "state-6"
    title = "clocks that are an hour ahead and behind depose nobody, and hinder no takeover"

    def prepare(self, lab: Lab, options: Options) -> None:
        shift_clock(lab, "o2", "+1h")
        shift_clock(lab, "o3", "-1h")

    async def play(self, plane: Plane, options: Options, note: Note) -> None:
        plane.check(await plane.epoch() == 1, "somebody took over while the shop was started")
        for call, count in (("s1", 5), ("s2", 7)):  # nobody is started again, so both wrong clocks come to lead
            epoch = await plane.epoch()
            await asyncio.sleep(5 * LEASE)
            plane.check(await plane.epoch() == epoch, f"somebody took over from the living leader of epoch {epoch}")
            await dies_in_the_middle(plane, call, count)
            note(f"{await plane.leader()} leads")


class LeaderFrozen(StateScenario):
    name = "state-frozen"
    title = "a leader hangs in the middle of a call; when it wakes it changes nothing and becomes a standby"

    def set_away(self, plane: Plane, leader: str, *, away: bool) -> None:
        plane.signal(leader, signal.SIGSTOP if away else signal.SIGCONT)

    async def play(self, plane: Plane, options: Options, note: Note) -> None:
        old, epoch = await plane.leader(), await plane.epoch()
        command = await begun(plane, "s1", 5)
        self.set_away(plane, old, away=True)
        try:
            since = time.monotonic()
            plane.measured["takeover_leases"] = await followed(plane, old, epoch, within=2)
            result = await finish_ctl(command, ["network", "scale"])
            plane.check(result.code == 0, f"the running command ended with {result.code}: {result.reason()}")
            plane.measured["command_leases"] = round((time.monotonic() - since) / LEASE, 2)
            await plane.ctl("network", "scale", "shop/app", "3")
            socket = str(plane.lab.settings.socket_of(old))
            late = await plane.start_ctl("--socket", socket, "network", "scale", "shop/app", "7", "--id", "late")
            await asyncio.sleep(LEASE)
        finally:
            self.set_away(plane, old, away=False)
        note(f"{old} is back, and a call waits at its socket")

        async def stands_by() -> bool:
            with contextlib.suppress(RpcError):
                return bool((await plane.ask("status", at=old))["role"] == "standby")
            return False

        await until(stands_by, SETTLE_TIMEOUT, lambda: f"{old} is a standby")
        exits = plane.lab.daemons.exits(old)
        plane.check(exits == [os.EX_TEMPFAIL], f"{old} ended with {exits}, not once with 75")
        plane.check((await finish_ctl(late, ["late"])).code != 0, f"{old} carried out a call after it was deposed")
        plane.check(not await plane.knows("late"), f"{old} stored a call after it was deposed")
        plane.check(len(await plane.nodes("app", "admitted")) == 3, "what the new leader decided does not stand")
        plane.check(await plane.epoch() == epoch + 1, f"the return of {old} caused another takeover")


class LeaderCutOff(LeaderFrozen):
    name = "state-cut-off"
    title = "a leader loses its cable in the middle of a call; back again it changes nothing and becomes a standby"

    def set_away(self, plane: Plane, leader: str, *, away: bool) -> None:
        netns.set_link(topology.management(plane.lab.settings, leader).b, up=not away)

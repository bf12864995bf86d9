# SPDX-License-Identifier: AGPL-3.0-or-later
"""The machines of this host: made out of sight, kept after the decision, removed without a trace."""

from __future__ import annotations

import asyncio
import contextlib
import logging
import time
import weakref
from collections.abc import Awaitable, Callable, Mapping
from typing import Any

from agents.libvirt import taps
from agents.libvirt.disks import Disks
from agents.libvirt.domain import Identity, Spec
from agents.libvirt.machine import Machine, switch_off
from agents.libvirt.programs import MachineError
from agents.libvirt.settings import Libvirt
from agents.libvirt.sight import Sight
from agents.libvirt.virsh import Virsh
from rdmp.rpc import PeerAbsent, RpcError, RpcTimeout

Json = Mapping[str, Any]
Ask = Callable[[str, Json, float], Awaitable[Json]]
"""Calls odysseyd: method, parameters, seconds. Raises RpcError."""
ASK_TIMEOUT, ASK_PAUSE = 10.0, 1.0  # seconds for one question to odysseyd, and between two
VOTE_MARGIN = 5.0  # seconds before the deadline at which the no is sent, so that its reason arrives
_STRAY = "if this host was given up since, see docs/machines.md for what it has to forget"

_log = logging.getLogger(__name__)


class Hypervisor:
    """What acts raises MachineError or OSError, and may be repeated."""

    def __init__(self, settings: Libvirt, cluster: str, addresses: Json, ask: Ask) -> None:
        """`addresses` tell a machine where the orchestrators are: `orchestrators` and `enrolment`."""
        self.settings = settings
        self._cluster = cluster
        self._addresses = addresses
        self._ask = ask
        self._virsh = Virsh(settings)
        self._sight = Sight(self._virsh)
        self._disks = Disks(settings, cluster)
        self._machines: dict[str, Machine] = {}
        self._locks: weakref.WeakValueDictionary[str, asyncio.Lock] = weakref.WeakValueDictionary()
        self._group: asyncio.TaskGroup | None = None

    async def run(self) -> None:
        """Look after the machines for as long as the agent runs. Run it as a task."""
        async with asyncio.TaskGroup() as self._group:
            self._group.create_task(self._sight.follow_nics(), name="cables of machines")
            self._group.create_task(self._sight.follow_domains(), name="domains")
            for machine in self._machines.values():
                machine.keep(self._group)

    def told(self) -> Json:
        """How each machine is, without asking anybody."""
        return {name: machine.told() for name, machine in sorted(self._machines.items())}

    def adopt(self, spec: Json, tx: str) -> None:
        """Keep a machine of the journal."""
        machine = self._machines[spec["machine"]] = self._machine(spec, tx)
        machine.lasting = True
        self._keep(machine)

    async def make(self, given: Json, tx: str, seconds: float) -> None:
        """Make and start a machine, and wait until odysseyd says that it is ready, for less than `seconds`."""
        machine, spec = self._machine(given, tx), Spec.parse(given)
        who, waiting = machine.who, ["another transaction about it has not ended"]
        try:
            async with asyncio.timeout(max(seconds - VOTE_MARGIN, seconds / 2)), self._lock(who.name):
                if (standing := self._machines.get(who.name)) is not None:
                    if standing.who == who and standing.lasting:
                        return
                    raise MachineError(f"it is there already, from transaction {standing.who.tx}; {_STRAY}")
                waiting[0] = "libvirt has not started it"
                await self._clear_the_way(who, spec)
                token = (await self._answer("machine.token", who, waiting))["token"]
                self._machines[who.name] = machine
                await self._disks.make(who, spec)
                await self._disks.give(who, {"name": who.name, "token": token, **self._addresses})
                await machine.start()
                self._keep(machine)
                await self._disks.give(who, {"name": who.name, **self._addresses})  # QEMU has read it
                await self._until_ready(machine, waiting)
                machine.lasting = True
        except TimeoutError as error:
            raise MachineError(f"not ready within {seconds:.0f} s: {waiting[0]}; {self._disks.console(who)}") from error

    async def discard(self, name: str, tx: str) -> None:
        """Remove what one transaction has made."""
        who = Identity(self._cluster, name, tx)
        async with self._lock(name):
            standing = self._machines.get(name)
            if standing.who == who if standing is not None else self._disks.folder(who).exists():
                await self._erase(who)

    async def remove(self, name: str) -> bool:
        """Switch a machine off and remove it; False if it did not obey its power button."""
        async with self._lock(name):
            who = Identity(self._cluster, name, "")
            if (machine := self._machines.get(name)) is not None:
                machine.lasting, who = False, machine.who
                await machine.release()
            elif isinstance(holder := await self._virsh.holder(who), Identity):
                who = holder
            obeyed = await switch_off(who, self._virsh, self.settings.stop_grace)
            await self._erase(who)
            return obeyed

    def _machine(self, spec: Json, tx: str) -> Machine:
        who = Identity(self._cluster, spec["machine"], tx)
        return Machine(who, Spec.parse(spec), self.settings, self._virsh, self._sight)

    def _keep(self, machine: Machine) -> None:
        if self._group is not None:
            machine.keep(self._group)

    def _lock(self, name: str) -> asyncio.Lock:
        return self._locks.setdefault(name, asyncio.Lock())

    async def _clear_the_way(self, who: Identity, spec: Spec) -> None:
        """Refuse what can be seen beforehand; remove what a machine of this name, which nobody knows, has left."""
        await self._sight.look_at_nics()
        if lacks := list(taps.lacks(spec, self.settings.bridge or "", self._sight.nics)):
            raise MachineError("; ".join(lacks))
        self._disks.check(spec)
        holder = await self._virsh.holder(who)
        if isinstance(holder, str):
            raise MachineError(f"libvirt has a domain {holder} that Odyssey has not made; rename or remove it")
        if holder is not None or self._disks.folder(who).exists():
            _log.warning("machine %s is not in the journal; removing what is left of it", who.name)
            await self._erase(holder or who)

    async def _answer(self, method: str, who: Identity, waiting: list[str]) -> Json:
        """Ask until an orchestrator is there; `waiting` is told why none is."""
        while True:
            try:
                return await self._ask(method, {"machine": who.name}, ASK_TIMEOUT)
            except (PeerAbsent, RpcTimeout) as error:
                waiting[0] = f"odysseyd does not answer {method}: {error}"
            except RpcError as error:
                raise MachineError(f"odysseyd refuses {method}: {error}") from error
            await asyncio.sleep(ASK_PAUSE)

    async def _until_ready(self, machine: Machine, waiting: list[str]) -> None:
        begun = time.monotonic()
        while not (answer := await self._answer("machine.ready", machine.who, waiting))["ready"]:
            waiting[0] = answer.get("reason", "")
            if machine.state == "off":
                why = f"it ended after {time.monotonic() - begun:.0f} s"
                with contextlib.suppress(MachineError):
                    why += f", {(await self._virsh('domstate', '--reason', machine.who.uuid)).strip()}"
                raise MachineError(f"{why}; {waiting[0]}; {self._disks.console(machine.who)}")
            await asyncio.sleep(ASK_PAUSE)

    async def _erase(self, who: Identity) -> None:
        """The folder goes last: while it is there, a repeat knows that something is left."""
        if (machine := self._machines.get(who.name)) is not None:
            await machine.release()
        await self._virsh.erase(who)
        await taps.remove(who.taps)
        await self._disks.remove(who)
        self._machines.pop(who.name, None)

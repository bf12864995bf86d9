# SPDX-License-Identifier: AGPL-3.0-or-later
"""The agent as one participant: a transaction about a machine goes to the hypervisor, all else to that of nodes."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from dataclasses import replace
from typing import Any

import schemas
from agents.libvirt import checkup
from agents.libvirt.hypervisor import Hypervisor
from agents.libvirt.programs import MachineError
from rdmp.participant import Effect, Participant, Refused, Transaction
from rdmp.rpc import ProgressSender, check_call
from rdmp.streams import Stream

Json = Mapping[str, Any]
MACHINE_PREFIX = "machine/"  # state documents
_NOTHING: Json = {"prepare": None, "stages": {}}


class WithMachines(Participant):
    """`hypervisor` is None on a host without the table [libvirt]."""

    def __init__(self, nodes: Participant, host: str, hypervisor: Hypervisor | None) -> None:
        self._nodes = nodes
        self._host = host
        self._hypervisor = hypervisor
        self._admitted: dict[str, str] = {}  # the transaction of each machine in the journal

    async def restore(self, state: Mapping[str, Json], in_doubt: Sequence[Transaction]) -> None:
        kept = {one["spec"]["machine"]: one for key, one in state.items() if key.startswith(MACHINE_PREFIX)}
        self._admitted = {name: one["tx"] for name, one in kept.items()}
        for tx in in_doubt:
            if (name := _machine(tx)) is not None and (spec := _spec(tx)) is not None:
                kept[name] = {"spec": spec, "tx": tx.id}
            elif name is not None and tx.stage == "stop":  # it has begun: nobody starts what is already off
                kept.pop(name, None)
        if self._hypervisor is not None:
            for one in kept.values():
                self._hypervisor.adopt(one["spec"], one["tx"])
        await self._nodes.restore(state, [tx for tx in in_doubt if _machine(tx) is None])

    async def prepare(self, tx: Transaction) -> Effect:
        if (name := _machine(tx)) is None:
            return await self._nodes.prepare(tx)
        where, spec = f"machine {name} on host {self._host}", _spec(tx)
        if faults := schemas.validate("agent-operation", tx.operation):
            told = "; ".join(fault.message for fault in faults)
            raise Refused(f"{where}: {told}", {"faults": [fault.to_json() for fault in faults]})
        if tx.operation != _operation(name, spec):
            raise Refused(f"{where}: a transaction makes one machine or removes one, and does nothing else")
        try:
            hypervisor = self._required()
            if spec is not None:
                await hypervisor.make(spec, tx.id, tx.deadline)
        except (MachineError, OSError) as error:
            raise Refused(f"{where}: {error}", {"avoid": {self._host: str(error)}}) from error
        return Effect()

    def voted(self, tx_id: str) -> None:
        self._nodes.voted(tx_id)

    async def commit(self, tx: Transaction, stage: str) -> Effect:
        if (name := _machine(tx)) is None:
            return await self._nodes.commit(tx, stage)
        state: dict[str, Json | None] = {}
        degraded = None
        if stage == "admit" and (spec := _spec(tx)) is not None:
            state[MACHINE_PREFIX + name], self._admitted[name] = {"spec": spec, "tx": tx.id}, tx.id
        elif stage == "stop" and _spec(tx) is None:
            if not await self._required().remove(name):
                degraded = f"machine {name} did not obey its power button in time, and was switched off"
            state[MACHINE_PREFIX + name] = None
            self._admitted.pop(name, None)
        counted = await self._nodes.commit(replace(tx, operation=_NOTHING), stage)  # a host has one revision
        return Effect(degraded=degraded, state={**counted.state, **state})

    async def abort(self, tx: Transaction) -> Effect:
        if (name := _machine(tx)) is None:
            return await self._nodes.abort(tx)
        begun = _spec(tx) is not None and schemas.valid("agent-operation", tx.operation)
        if begun and self._hypervisor is not None and self._admitted.get(name) != tx.id:
            await self._hypervisor.discard(name, tx.id)
        return Effect()

    async def status(self, tx_id: str) -> Json:
        return await self._nodes.status(tx_id)

    async def observe(self) -> Json:
        return await self._nodes.observe()

    async def call(self, method: str, params: Json, progress: ProgressSender) -> Json:
        if method == "machines":
            check_call("agent-methods", method, params)
            return {"machines": self._hypervisor.told() if self._hypervisor is not None else {}}
        if method == "checkup" and (self._hypervisor is not None or "images" in params):
            settings = self._hypervisor.settings if self._hypervisor is not None else None
            return await checkup.beside(self._nodes.call(method, params, progress), settings, params.get("images", {}))
        return await self._nodes.call(method, params, progress)

    async def stream(self, method: str, params: Json, stream: Stream) -> Json:
        return await self._nodes.stream(method, params, stream)

    def _required(self) -> Hypervisor:
        if self._hypervisor is None:
            raise MachineError(
                "this host is no hypervisor; name its bridge in the table [libvirt] of agent.toml, and restart"
                " odyssey-agent (docs/hypervisors.md)"
            )
        return self._hypervisor


def _operation(name: str, spec: Json | None) -> Json:
    """The one way to ask for a machine, or for its end."""
    if spec is None:
        return {"prepare": None, "stages": {"stop": {"machine": name}}}
    return {"prepare": {"machine": {**spec, "machine": name}}, "stages": {"admit": {"machine": name}}}


def _machine(tx: Transaction) -> str | None:
    """The name of the machine that a transaction is about. Its operation may be of any form."""
    places = (("stages", "admit", "machine"), ("stages", "stop", "machine"), ("prepare", "machine"))
    return next((str(found) for keys in places if (found := _below(tx.operation, *keys)) is not None), None)


def _spec(tx: Transaction) -> Json | None:
    found: Json | None = _below(tx.operation, "prepare", "machine")
    return found


def _below(value: Any, *keys: str) -> Any:
    for key in keys:
        value = value.get(key) if isinstance(value, Mapping) else None
    return value

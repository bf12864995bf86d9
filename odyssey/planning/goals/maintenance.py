# SPDX-License-Identifier: AGPL-3.0-or-later
"""A switch is taken out of use without a lost packet, and brought back.

Out: hosts leave it (they have another switch), then the other switches stop sending over it, then nothing uses it any
more, then its ports towards hosts go down. It may be upgraded or replaced now. Back is the mirror: it is filled and
checked while its ports are down, then opened, then used by the other switches, then by the hosts. Each transaction
stores how far it went (`odyssey.model.maintenance`), so the way goes on from there after any failure.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from dataclasses import dataclass, replace

from odyssey.model.faults import by_path, fault
from odyssey.model.inventory import Inventory
from odyssey.model.maintenance import Maintenance
from odyssey.model.naming import machine_document, maintenance_document
from odyssey.model.snapshot import Snapshot
from odyssey.planning.builder import Builder
from odyssey.planning.cut import cut_off
from odyssey.planning.goals.goal import Goal
from odyssey.planning.operations import AVOID, RETURN, Draft, listed
from odyssey.planning.steps import PlanRefused, QuietStep
from schemas import Fault

PATH = "$.data[0].System.Switch.name"

QUIET_PACKETS = 10.0
"""Packets a second on one port towards a host that are no traffic: what kernels send on their own."""

QUIET_TIMEOUT = 30.0
"""Seconds until nothing uses a switch any more that hosts and other switches were told to leave."""

_ANYWAY = "--force does it all the same"


@dataclass(frozen=True)
class MaintenanceGoal(Goal):
    """A switch is out of use (`on`), or in use; with `force` also where that cuts off a host or a border."""

    kind = "maintenance"
    switch: str
    on: bool
    force: bool = False

    def plan(self, builder: Builder) -> Iterable[str]:
        inventory = builder.now.inventory
        if inventory is None or self.switch not in inventory.fabric.switches:
            known = ", ".join(sorted(inventory.fabric.switches)) if inventory is not None else "there is none"
            raise PlanRefused(fault(PATH, self.switch, f"a switch of the inventory: {known}"))
        if self.on:
            _take_out(builder, inventory, self)
        else:
            _bring_back(builder, self.switch)
        return {"inventory"}

    def undone(self, before: Snapshot) -> Goal | None:
        return MaintenanceGoal(self.switch, not self.on) if (self.switch in before.unused()) is not self.on else None


def _take_out(builder: Builder, inventory: Inventory, goal: MaintenanceGoal) -> None:
    standing = builder.now.unused().get(goal.switch)
    if standing is None:
        if faults := by_path(_objections(inventory, builder.now, goal)):
            raise PlanRefused(*faults)
        earlier = builder.now.maintenance.get(goal.switch)
        told = dict(earlier.avoid) if earlier is not None else {}
        standing = Maintenance(goal.switch, avoid={**told, **_avoidable(inventory, builder.now, goal.switch)})
        _store(builder, f"leave switch {goal.switch}", AVOID, goal.switch, standing)
    if standing.isolated:
        return
    ports = sorted({port for host in inventory.hosts.values() for port in host.ports_on(goal.switch)})
    if ports:
        builder.wait(QuietStep(goal.switch, tuple(ports), QUIET_PACKETS, QUIET_TIMEOUT, required=not goal.force))
    _store(builder, f"isolate switch {goal.switch}", AVOID, goal.switch, replace(standing, isolated=True))


def _bring_back(builder: Builder, name: str) -> None:
    standing = builder.now.maintenance.get(name)
    if standing is None:
        return
    if not standing.over and name not in builder.now.switches:
        raise PlanRefused(fault(PATH, name, "a switch that is connected to the controller: it is filled and checked"))
    if standing.isolated:
        standing = replace(standing, isolated=False)
        _store(builder, f"open switch {name}", RETURN, name, standing)
    away = {host: nics for host, nics in standing.avoid.items() if host not in builder.now.present}
    if standing.over and away == standing.avoid:
        return
    later = f" (not yet: {listed(sorted(away))})" if away else ""
    left = replace(standing, over=True, avoid=away) if away else None
    _store(builder, f"use switch {name} again{later}", RETURN, name, left)


def _store(builder: Builder, title: str, order: tuple[str, ...], switch: str, state: Maintenance | None) -> None:
    """Append the transaction that stores how a switch stands, and lets the controller and the hosts know."""
    inventory = builder.now.inventory
    assert inventory is not None
    draft = Draft(title, order)
    draft.change(maintenance_document(switch), state.document() if state is not None else None)
    draft.hold("inventory")
    after = builder.now.folded(draft.changes)
    draft.intend("admit", "inventory", inventory.for_controller(after.maintenance))
    _prefer(builder, draft)
    phase = "used" if state is None or state.over else state.phase
    draft.event("switch.maintenance", switch=switch, phase=phase)
    builder.add(draft)


def _prefer(builder: Builder, draft: Draft) -> None:
    """Tell each connected host whose NICs to avoid change with this transaction."""
    old, new = _told(builder.now), _told(builder.now.folded(draft.changes))
    for host in sorted(builder.now.present & (old.keys() | new.keys())):
        if old.get(host, ()) != new.get(host, ()) and draft.changes.get(machine_document(host), True) is not None:
            draft.prefer(host, new.get(host, ()))


def _told(snapshot: Snapshot) -> dict[str, tuple[str, ...]]:
    """The NICs that each host was told to avoid, over all switches."""
    told: dict[str, set[str]] = {}
    for state in snapshot.maintenance.values():
        for host, nics in state.avoid.items():
            told.setdefault(host, set()).update(nics)
    return {host: tuple(sorted(nics)) for host, nics in told.items()}


def _avoidable(inventory: Inventory, snapshot: Snapshot, switch: str) -> dict[str, tuple[str, ...]]:
    """NICs on a switch, of hosts that are connected and have another switch."""
    found = {}
    for name, host in sorted(inventory.hosts.items()):
        nics = tuple(item.nic for item in host.attachments if item.at.switch == switch)
        if nics and len(nics) < len(host.attachments) and name in snapshot.present:
            found[name] = nics
    return found


def follow(builder: Builder, draft: Draft, inventory: Inventory) -> None:
    """Let the switches that are out of use, and what hosts were told of them, follow a change of the inventory."""
    for name, state in builder.now.maintenance.items():
        kept = {host: nics for host, nics in state.avoid.items() if host in inventory.hosts}
        if not state.over:
            away = {host: nics for host, nics in kept.items() if host not in builder.now.present}
            kept = {**away, **_avoidable(inventory, builder.now, name)}
        gone = name not in inventory.fabric.switches or (state.over and not kept)
        now = replace(state, avoid=kept)
        if gone or now != state:
            draft.change(maintenance_document(name), None if gone else now.document())
    _prefer(builder, draft)


def _objections(inventory: Inventory, snapshot: Snapshot, goal: MaintenanceGoal) -> Iterator[Fault]:
    """Why the switch cannot be spared, all reasons."""
    name, fabric = goal.switch, inventory.fabric
    for other in sorted(snapshot.unused().keys() - {name}):
        yield fault(PATH, name, f"no other switch out of use: {other} is (odysseyctl switch maintenance {other} off)")
    ports = {host.name: {item.at.switch for item in host.attachments} for host in inventory.bare.values()}
    ports = {f"host {host}": switches for host, switches in ports.items()}
    ports |= {f"border {border.name}": {port.switch for port in border.ports} for border in fabric.borders.values()}
    stations = {station: switches for station, switches in ports.items() if switches}
    replacing = {other for switches in stations.values() if name in switches for other in switches} - {name}
    for other in sorted(replacing - snapshot.switches):
        yield fault(PATH, name, f"{other} connected to the controller: it takes over what hangs on {name}")
    if goal.force:
        return
    if name not in snapshot.switches:
        yield fault(PATH, name, f"a switch that is connected: else nobody sees what still uses it ({_ANYWAY})")
    if alone := sorted(station for station, switches in stations.items() if switches == {name}):
        yield fault(PATH, name, f"another switch for what hangs on this one alone: {listed(alone)} ({_ANYWAY})")
    if pair := cut_off(fabric, stations, name, snapshot.unused().keys()):
        yield fault(PATH, name, f"another way between {pair[0]} and {pair[1]} ({_ANYWAY})")
    yield from _absent(inventory, snapshot, name)


def _absent(inventory: Inventory, snapshot: Snapshot, name: str) -> Iterator[Fault]:
    """Hosts with nodes that cannot be told to leave the switch."""
    with_nodes = {node.host for node in snapshot.nodes.values()}
    hosts = {host.name for host in inventory.hosts.values() if host.ports_on(name)}
    if away := sorted(hosts & with_nodes - snapshot.present):
        yield fault(PATH, name, f"the agents of {listed(away)} to be connected: they make nodes leave it ({_ANYWAY})")

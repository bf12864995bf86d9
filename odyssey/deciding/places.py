# SPDX-License-Identifier: AGPL-3.0-or-later
"""When the switches of a rack or a site go out of use and come back without anybody asking (docs/sites.md)."""

from __future__ import annotations

from collections.abc import Collection, Iterator, Mapping
from dataclasses import dataclass, field

from odyssey.model.inventory import Inventory
from odyssey.model.places import called, places_of, rack_of, site_of
from odyssey.model.sight import Sight
from odyssey.model.snapshot import Snapshot
from odyssey.planning.cut import parts
from odyssey.planning.goals import DropGoal, Goal, RestoreGoal, VacateGoal
from odyssey.planning.goals.places import may_vacate


@dataclass(frozen=True, slots=True)
class Switching:
    """What is seen of switches: those to go on without, with their places; why, by place; and those that are `back`."""

    gone: Mapping[str, str] = field(default_factory=dict)
    reasons: Mapping[str, str] = field(default_factory=dict)
    back: frozenset[str] = frozenset()


def switching(state: Snapshot, sight: Sight, agents: Collection[str]) -> Switching:
    """Judge what the controller sees; `agents` are the hosts that answer."""
    if (inventory := state.inventory) is None or not inventory.fabric.switches.keys() >= set(sight.away):
        return Switching()
    gone, reasons = {}, {}
    for switch, rack in _dark(inventory, sight, agents).items():
        gone[switch] = rack
        reasons[rack] = f"{called(rack)} was lost: nobody answered there, and no trunk to it had a carrier"
    for switch in sight.away:
        for place in places_of(inventory.fabric.switches[switch].labels):
            if (use := state.places.get(place)) is not None and use.force:
                gone[switch], reasons[place] = place, f"{called(place)} was given up"
    if sight.blocked and not gone.keys() >= set(sight.away):
        return Switching()  # the controller would refuse
    return Switching(gone, reasons, _back(state, inventory, sight))


def _dark(inventory: Inventory, sight: Sight, agents: Collection[str]) -> dict[str, str]:
    """The switches of the racks that have no power, as far as that can be known, each with its rack.

    Switches that are away and joined to each other are judged together: nobody sees the trunks between them.
    """
    fabric, found = inventory.fabric, dict[str, str]()
    part_of = parts(fabric, fabric.switches.keys() - set(sight.away))
    reached = {site_of(fabric.switches[name].labels) for name in sight.reached & fabric.switches.keys()}
    alive = {rack_of(fabric.switches[name].labels) for name in sight.reached & fabric.switches.keys()}
    alive |= {rack_of(host.labels) for name, host in inventory.hosts.items() if name in agents}
    for first in set(part_of.values()):
        group = {name for name, its in part_of.items() if its == first}
        racks = {name: rack for name in group if (rack := rack_of(fabric.switches[name].labels))}
        if racks.keys() != group or alive & set(racks.values()) or set(sight.carriers(group)) != {False}:
            continue
        # What has a border of its own may go on serving, and a whole site is far enough to be only cut off.
        own = any({port.switch for port in border.ports} <= group for border in fabric.borders.values())
        if not own and {site_of(fabric.switches[name].labels) for name in group} <= reached:
            found |= racks
    return found


def _back(state: Snapshot, inventory: Inventory, sight: Sight) -> frozenset[str]:
    """Switches that went with a place, are connected, and have a live way to those in use, if cables lead there."""
    waiting = {name for name, one in state.unused().items() if one.place and not state.drained_switch(name)}
    waiting &= sight.reached
    if not waiting:
        return frozenset()
    used, part_of = inventory.fabric.switches.keys() - state.unused().keys(), parts(inventory.fabric, set())
    served = {part_of[name] for name in used}
    joined = (used & sight.reached) | {name for name in waiting if part_of[name] not in served}
    links = [{one["a"]["switch"], one["b"]["switch"]} for one in sight.links if one["up"]]
    while more := {name for link in links if link & joined for name in link & waiting} - joined:
        joined |= more
    return frozenset(waiting & joined)


def given_up(state: Snapshot, silent: Collection[str]) -> dict[str, str]:
    """The silent hosts that were so already when somebody drained their place by force, and that in words."""
    return {
        host: f"host {host} is lost: its agent is silent, and {called(place)} was given up"
        for place, use in state.places.items() for host in use.silent if host in silent
    }  # fmt: skip


def switch_goals(state: Snapshot, seen: Switching) -> Iterator[tuple[Goal, str]]:
    """What is to be done with the switches of places, and why."""
    if "inventory" in state.reserved or state.inventory is None:
        return
    if seen.gone:
        yield DropGoal(seen.gone, seen.reasons), "; ".join(sorted(set(seen.reasons.values())))
        return
    over = (one for one in state.maintenance.values() if one.place and one.over)
    untold = {one.switch for one in over if not state.present.isdisjoint(one.avoid)}
    if back := sorted(seen.back | untold):
        yield RestoreGoal(tuple(back)), f"{', '.join(back)} can be used again"
    for place in sorted(state.places):
        if may_vacate(state, place):
            yield VacateGoal(place), f"{called(place)} is empty"

# SPDX-License-Identifier: AGPL-3.0-or-later
"""What gives way where other ways do not fit into a switch with one table.  Pure.

The entries of a policy multiply with its ports and nodes, so no number of spare ones is enough for every failure.  A
switch that refuses an entry would hold up the ways of all platforms, and every later change.  So the policies that take
the room bear the lack of it.  Their entries only let in: without some of them nothing passes that did not before.
"""

from __future__ import annotations

from collections import Counter
from dataclasses import replace

from controller.compile.compiler import Compilation
from controller.entries.changes import FlowChange
from controller.entries.flows import Kind, TableSet


def fitted(around: Compilation, intended: Compilation) -> tuple[Compilation, dict[str, list[str]]]:
    """Return ways ``around`` failures that fit, and by switch the policies that keep their ``intended`` ones for that.

    These are the ones that would grow most.
    """
    tables, kept = dict(around.tables), {}
    for switch, held in around.tables.items():
        if not around.spare(switch) or (excess := len(held.entries) - around.capacity(switch)) <= 0:
            continue
        growth = Counter(one.owner for one in held if one.kind is Kind.POLICY)
        growth.subtract(one.owner for one in intended.tables[switch] if one.kind is Kind.POLICY)
        owners = set()
        for owner, more in growth.most_common():
            if excess > 0 and more > 0:
                owners.add(owner)
                excess -= more
        if owners:
            old = (one for one in intended.tables[switch] if one.owner in owners)
            entries = {one.key: one for one in (*old, *(one for one in held if one.owner not in owners))}
            tables[switch], kept[switch] = replace(held, entries=entries), sorted(map(around.owner_name, owners))
    return Compilation(around.intent, tables), kept


def room_for(target: Compilation, switch: str, held: TableSet | None) -> tuple[FlowChange, ...]:
    """Return the deletions that cannot wait until the new entries stand, because both do not fit together.

    They are of the policies that lose the most entries.
    """
    if held is None or switch not in target.tables or not target.spare(switch):
        return ()
    wanted = target.tables[switch].entries
    come = len(wanted.keys() - held.entries.keys())
    if (excess := min(come, len(held.entries) + come - target.capacity(switch))) <= 0:
        return ()
    going = [one for one in held if one.kind is Kind.POLICY and one.actions and one.key not in wanted]
    counts = Counter(one.owner for one in going)
    going.sort(key=lambda one: (-counts[one.owner], one.owner, one.priority))
    return tuple(FlowChange("-", one) for one in going[:excess])

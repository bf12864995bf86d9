# SPDX-License-Identifier: AGPL-3.0-or-later
"""Which revisions have run on the volumes of a node. A program may convert its data, so only a person leads back."""

from __future__ import annotations

from collections.abc import Container, Iterator

from odyssey.model.faults import fault, network_path
from odyssey.model.revisions import BAD, PAUSED
from odyssey.model.snapshot import Snapshot
from odyssey.model.state import NetworkState
from odyssey.planning.images import image_of
from odyssey.planning.operations import listed
from odyssey.planning.steps import PlanRefused


def touched(snapshot: Snapshot, key: str, name: str, failed: Container[int] = ()) -> list[int]:
    """The revisions that may have run last on the data of a node, in order; of the `failed` no mere start counts."""
    if (node := snapshot.nodes.get(name) or snapshot.pending.get(name)) is not None:
        return [node.revision]
    ran = snapshot.networks[key].ran if key in snapshot.networks else {}
    begun = [number for number in snapshot.begun.get(f"{key}/{name}", ()) if number not in failed]
    return [ran[name], *begun] if name in ran else begun


def own_revision(snapshot: Snapshot, key: str, name: str, failed: Container[int] = ()) -> int:
    """The revision with which a node starts while an update does not give it the new one.

    It is the one that it had, unless that has left a volume which it shares: none comes back there.
    """
    rollout, network = snapshot.rollout(key), snapshot.network(key)
    if rollout.wanted == rollout.safe or network is None:
        return rollout.safe
    own, state = _last(snapshot, key, name, failed), snapshot.networks[key]
    if not network.written_shares or name in snapshot.nodes or name in snapshot.pending or name in state.returning:
        return own

    def turn(number: int) -> tuple[bool, int]:
        return number == rollout.wanted, number  # a revision that comes again keeps its low number

    if holders := {*(node.name for node in snapshot.admitted(key)), *state.returning}:
        return max(own, min((_last(snapshot, key, one, failed) for one in holders), key=turn), key=turn)
    former = {name, *state.ran, *(node.name for node in snapshot.nodes_of(key))}
    return max((_last(snapshot, key, one, failed) for one in former), key=turn)


def _last(snapshot: Snapshot, key: str, name: str, failed: Container[int]) -> int:
    rollout = snapshot.rollout(key)
    for number in reversed(touched(snapshot, key, name, failed)):
        stored = snapshot.revision(key, number)
        recent = number >= rollout.safe or name in snapshot.networks[key].returning  # not scaled away long ago
        if number == rollout.wanted or (recent and stored is not None and stored.outcome != BAD):
            return number
    return rollout.safe


def ahead(snapshot: Snapshot, key: str, failed: Container[int] = ()) -> set[str]:
    """The returning nodes on whose data the revision has run that an update brings."""
    state, rollout = snapshot.networks.get(key), snapshot.rollout(key)
    if state is None or rollout.wanted == rollout.safe:
        return set()
    return {name for name in state.returning if own_revision(snapshot, key, name, failed) == rollout.wanted}


def same_image(snapshot: Snapshot, key: str, first: int, second: int) -> bool:
    """Whether two revisions have one image: by its id where both know that, else by its name."""
    one, other = snapshot.made(key, first), snapshot.made(key, second)
    assert one is not None and other is not None
    ids = {image_of(one, snapshot), image_of(other, snapshot)}
    return one.image == other.image if None in ids else len(ids) == 1


def converted(snapshot: Snapshot, key: str, back: int, failed: Container[int] = ()) -> dict[str, int]:
    """With their revisions, the nodes on whose data another image has run than that of `back`, in order."""
    state, network = snapshot.networks.get(key), snapshot.network(key)
    if state is None or network is None or not network.stateful:
        return {}
    decided = snapshot.expecting({})  # a start that goes on is among the begun, and may be of a revision that fails
    away = {*snapshot.ties(key), *state.returning, *(state.ran if network.shares else ())}
    last = {name: own_revision(decided, key, name, failed) for name in away}
    last |= {node.name: node.revision for node in snapshot.nodes_of(key)}
    writers = (name for name, number in last.items() if (snapshot.made(key, number) or network).writes)
    return {name: last[name] for name in sorted(writers) if not same_image(snapshot, key, last[name], back)}


def require_decided(now: Snapshot, key: str) -> None:
    """Raise PlanRefused if to make the nodes anew would bring the image of a paused update to further data.

    To go on with the other networks alone would give them a password that their database does not have.
    """
    rollout = now.rollout(key)
    if rollout.state != PAUSED or (made := now.made(key, rollout.wanted)) is None:
        return
    if names := converted(now, key, rollout.wanted):
        expected = (
            f"none, for this would bring {made.image} to the data of {listed(names)}: "
            f"first odysseyctl rollout resume {key}, or rollout undo; --again goes on with that image"
        )
        raise PlanRefused(fault(network_path(made.name), "a paused update", expected))


def older_image_notes(now: Snapshot, after: Snapshot) -> Iterator[str]:
    """Tell whoever gives data an earlier image, or allows odysseyd to."""
    for key, rollout in after.rollouts.items() if after.rollouts is not now.rollouts else ():
        before = now.rollout(key).wanted
        if before == rollout.wanted or (made := after.made(key, rollout.wanted)) is None or not made.stateful:
            continue
        others = converted(now, key, rollout.wanted) if rollout.wanted < before else {}
        if names := [name for name, number in others.items() if number > rollout.wanted]:
            yield f"{key} goes back to {made.image}, which may not read what a later image wrote for {listed(names)}"
        elif made.update.over_data and rollout.moving and not same_image(after, key, rollout.safe, rollout.wanted):
            yield f'{key} has "onFailure": "undo": then the image from before gets what {made.image} has written'
        if now.rollout(key).state == PAUSED and rollout.moving and same_image(after, key, before, rollout.wanted):
            old = (one.name for one in now.nodes_of(key) if not same_image(now, key, one.revision, before))
            if names := sorted(old):  # who sets a secret does not think of the image
                yield f"this ends the pause of {key}: {made.image} comes to the data of {listed(names)} too"


def ran_after(now: Snapshot, after: Snapshot, state: NetworkState) -> dict[str, int]:
    """`NetworkState.ran` after a change. The start of a standby node leaves it alone, or it would hold the network."""
    names = {*state.homes, *state.returning}
    rollout, network = now.rollout(state.key), now.network(state.key)
    if rollout.wanted != rollout.safe and network is not None and network.writes:
        names.update(state.ran, (node.name for node in now.nodes_of(state.key)))
    if not names:
        return {}
    names.difference_update(node.name for node in after.admitted(state.key))
    ended = {node.name: node.revision for node in now.nodes_of(state.key) if node.name not in after.nodes}
    names.difference_update(name for name, number in ended.items() if number == rollout.safe)
    return {name: number for name, number in {**state.ran, **ended, **_rejoined(now, state)}.items() if name in names}


def _rejoined(now: Snapshot, state: NetworkState) -> dict[str, int]:
    """Nodes that are awaited again, and whose revision has left their shared volume meanwhile: each with a later one.

    From now on they count among those that have that volume, and would return with their own.
    """
    again = state.returning.keys() - now.networks[state.key].returning.keys()
    if (rollout := now.rollout(state.key)).wanted == rollout.safe:
        return {}
    coming = {name: own_revision(now, state.key, name) for name in sorted(again)}
    return {name: number for name, number in coming.items() if number != _last(now, state.key, name, ())}

# SPDX-License-Identifier: AGPL-3.0-or-later
"""An import takes many entries, and a snapshot may be written between any two."""

from __future__ import annotations

from collections.abc import Iterable

from odyssey.state.chain import AuditHead
from odyssey.state.shared.replica import Replica
from odyssey.state.store import Contents, Document, Meta
from rdmp.events import Event


def applied(bodies: Iterable[str]) -> Replica:
    replica = Replica()
    for body in bodies:
        replica.apply(body)
    return replica


def test_a_snapshot_in_the_middle_of_an_import_loses_nothing() -> None:
    events = [Event(1, "2026-01-01T00:00:00Z", "node.admitted", {})]
    whole = Replica.of(Contents(Meta(1, "first", 7), [Document("a", 1, {})], events, 1, AuditHead()), None)
    entries = list(whole.bodies())
    for cut in range(len(entries) + 1):
        so_far = applied(entries[:cut])
        assert applied([*so_far.bodies(), *entries[cut:]]) == whole
        assert applied(so_far.bodies()) == so_far

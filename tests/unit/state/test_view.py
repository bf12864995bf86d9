# SPDX-License-Identifier: AGPL-3.0-or-later
"""What the transactions that are kept tell of the past."""

from __future__ import annotations

from odyssey.state.view import Entry, StateView
from rdmp.records import TxRecord


def test_a_stop_counts_only_if_it_had_ended_when_the_host_was_asked() -> None:
    view = StateView()
    for seq, nodes in enumerate((["a", "b"], ["b"]), 1):
        parts = {"h1": {"prepare": None, "stages": {"stop": {"nodes": nodes}}}}
        view.put(Entry(TxRecord(f"t{seq}", seq, 1, 1, "committed", parts, ("stop",), finished=True), seq, ""))
    assert view.stopped("h1", 2, ()) == {"a", "b"}
    assert view.stopped("h1", 1, ()) == view.stopped("h1", 2, {"t2"}) == {"a"}
    assert view.stopped("h2", 2, ()) == set()

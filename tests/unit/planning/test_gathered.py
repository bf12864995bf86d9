# SPDX-License-Identifier: AGPL-3.0-or-later
"""Networks that the loss of one host would take whole, though they need not stand so."""

from __future__ import annotations

import pytest

from odyssey.planning.placement import gathered
from tests.unit.planning.worlds import Json, network, platform, running, snapshot


@pytest.mark.parametrize(
    ("app", "connected", "told"),
    [
        (network(1, count=2), {"h1", "h2"}, True),
        (network(1, count=2), {"h1"}, False),
        (network(1, count=1), {"h1", "h2"}, False),
        (network(1, count=2, volumes={"/data": {"shared": "data"}}), {"h1", "h2"}, False),
    ],
)
def test_all_nodes_on_one_host_are_told_where_a_restart_helps(app: Json, connected: set[str], told: bool) -> None:
    state = running(platform({"app": app})).state
    assert not gathered(state, connected)
    documents = state.documents()
    moved = {key: {**one, "host": "h1"} for key, one in documents.items() if key.startswith("node/")}
    assert gathered(snapshot({**documents, **moved}), connected) == ({"shop/app": "h1"} if told else {})

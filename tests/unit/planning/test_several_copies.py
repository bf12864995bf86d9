# SPDX-License-Identifier: AGPL-3.0-or-later
"""A node has lost its home, and two hosts have a copy of its volume: a person chooses."""

from __future__ import annotations

from dataclasses import replace

from odyssey.cli.commands.volume import _row
from odyssey.planning.goals import HostGoal
from tests.unit.deciding.cluster import Cluster
from tests.unit.planning.test_homes import NODE, OWN, PART, having
from tests.unit.planning.test_volumes import DATA, database
from tests.unit.planning.wishes import remove_volumes
from tests.unit.planning.worlds import refusal, running


def test_all_copies_but_the_last_whole_one_can_be_removed() -> None:
    world = running(database())
    world.reach(HostGoal("h1", "draining", "", True))
    Cluster(world).settle()
    world.state = world.state.folded({"network/shop/db": replace(world.state.networks["shop/db"], homes={}).document()})
    having(world, h1={DATA: PART}, h2={DATA: OWN}, h3={DATA: OWN})
    assert "waits to come back" in str(refusal(world, remove_volumes((f"h2/{DATA}", f"h3/{DATA}"))))
    assert world.wish(remove_volumes((f"h2/{DATA}",))).steps
    Cluster(having(world, h1={}, h3={DATA: OWN})).settle()
    assert world.state.nodes[NODE].host == "h3"


def test_the_list_tells_which_is_the_newer_one() -> None:
    row = _row({"awaited": True, "used": "2020-01-01T00:00:00Z", "size": None, "connected": True})
    assert row["used"].startswith("its node waits for it; used ")

# SPDX-License-Identifier: AGPL-3.0-or-later
"""A node has lost its home, and two hosts have a copy of its volume: a person chooses."""

from __future__ import annotations

from dataclasses import replace

from odyssey.cli.commands.volume import _row
from odyssey.model.naming import volume_name
from odyssey.planning.goals import HostGoal
from tests.unit.deciding.cluster import Cluster
from tests.unit.planning.test_homes import NODE, OWN, PART, having
from tests.unit.planning.test_volumes import DATA, database
from tests.unit.planning.wishes import remove_volumes
from tests.unit.planning.worlds import Json, World, refusal, running


def homeless(document: Json) -> World:
    world = running(document)
    world.reach(HostGoal("h1", "draining", "", True))
    Cluster(world).settle()
    world.state = world.state.folded({"network/shop/db": replace(world.state.networks["shop/db"], homes={}).document()})
    return world


def test_the_volumes_of_a_node_stay_together_on_one_host() -> None:
    world = homeless(database(volumes={"/wal": {}}))
    wal = volume_name(NODE, "/wal")
    both = {DATA: OWN, wal: replace(OWN, path="/wal")}
    having(world, h1={}, h2=both, h3=both)
    assert refusal(world, remove_volumes((f"h2/{DATA}", f"h3/{wal}")))
    assert not world.wish(remove_volumes((f"h2/{DATA}",))).notes, "it will not start on what is left there"
    having(world, h1={}, h2={wal: both[wal]}, h3=both)
    assert refusal(world, remove_volumes((f"h3/{wal}",)))
    assert world.wish(remove_volumes((f"h2/{wal}",))).steps


def test_all_copies_but_the_last_whole_one_can_be_removed() -> None:
    world = having(homeless(database()), h1={DATA: PART}, h2={DATA: OWN}, h3={DATA: OWN})
    assert "waits to come back" in str(refusal(world, remove_volumes((f"h2/{DATA}", f"h3/{DATA}"))))
    assert world.wish(remove_volumes((f"h2/{DATA}",))).steps
    Cluster(having(world, h1={}, h3={DATA: OWN})).settle()
    assert world.state.nodes[NODE].host == "h3"


def test_the_list_tells_which_is_the_newer_one() -> None:
    row = _row({"awaited": True, "used": "2020-01-01T00:00:00Z", "size": None, "connected": True})
    assert row["used"].startswith("its node waits for it; used ")

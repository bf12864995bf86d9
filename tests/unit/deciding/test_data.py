# SPDX-License-Identifier: AGPL-3.0-or-later
"""Random histories of a database keep the promises about its data; and the faults that they have found, each alone."""

from __future__ import annotations

from dataclasses import replace

import pytest

from odyssey.deciding.decide import decide
from odyssey.planning.goals import CountGoal, HostGoal, RestartGoal, RevisionGoal, ScaleGoal, plan
from odyssey.planning.steps import PlanRefused
from tests.unit.deciding.cluster import Cluster
from tests.unit.deciding.data_histories import fault_of, shortest
from tests.unit.deciding.test_away import NEW, PAUSE, bring, lose, serving, updating
from tests.unit.deciding.test_way_back import db
from tests.unit.planning.wishes import add_nodes, apply_platform, remove_nodes, remove_platform
from tests.unit.planning.worlds import running


@pytest.mark.properties
@pytest.mark.parametrize("seed", range(100))
def test_whatever_happens_a_database_keeps_its_data(seed: int) -> None:
    assert not fault_of(seed)[0], "\n".join(shortest(seed))


@pytest.mark.parametrize("further", [1, 13])
def test_a_lost_node_returns_with_its_revision_though_that_was_overtaken(further: int) -> None:
    lose(world := (cluster := updating(2, 4)).world, "h1")
    for number in range(further):
        world.wish(apply_platform(db(2, **NEW, environment={"V": str(number)})))
    world.reach(PAUSE)
    bring(world, "h1")
    cluster.go(4)
    assert serving(world) == {1: 2, 2: 1}


def test_to_remove_a_node_that_drains_brings_back_none_that_was_removed_before() -> None:
    lose(world := running(db(3)), "h1")
    world.wish(remove_nodes("shop", "db", names=("shop-db-1",)))
    world.wish(apply_platform(db(2, **NEW, update={"maxUnavailable": 2})))
    Cluster(world).go(1)
    world.wish(remove_nodes("shop", "db", names=("shop-db-3",)))
    assert list(world.state.networks["shop/db"].returning) == ["shop-db-2"]


def cut_off() -> Cluster:
    """The start of the new image was never decided."""
    cluster = updating(1, 2)
    made = plan(cluster.world.state, decide(cluster.look()).goals[0].goal)
    assert "network/shop/db" not in made.locks
    for step in made.steps[:-1]:
        cluster.world.carry_out(step)
    return cluster


@pytest.mark.parametrize(("fails", "revision"), [(False, 2), (True, 1)])
def test_a_start_that_was_cut_off_is_repeated_in_a_pause_unless_it_fails(fails: bool, revision: int) -> None:
    (cluster := cut_off()).world.reach(PAUSE)
    cluster.breaks = lambda goal: fails and goal.revision == 2
    cluster.go(4)
    assert serving(cluster.world) == {1: revision} and not cluster.world.state.begun


def test_a_start_is_noted_also_after_another_of_the_same_image() -> None:
    world = (cluster := cut_off()).world
    world.state = replace(world.state, pending=updating(1, 3).world.state.nodes)
    world.wish(apply_platform(db(**NEW, environment={"V": "mended"})))
    world.state = replace(world.state, pending={})
    world.carry_out(plan(world.state, decide(cluster.look()).goals[0].goal).steps[0])
    assert world.state.begun == {"shop/db/shop-db-1": (2, 3)}


def test_the_note_of_a_start_goes_with_its_network() -> None:
    (world := cut_off().world).wish(remove_platform("shop"))
    assert not world.state.begun


def test_a_note_that_a_restore_has_left_beside_a_running_node_does_not_count() -> None:
    world = updating(2, 4).world
    world.state = replace(world.state, begun={"shop/db/shop-db-1": (1,)})
    world.reach(PAUSE)
    lose(world, "h1")
    bring(world, "h1")
    Cluster(world).go(4)
    assert serving(world) == {1: 2, 2: 1}


def test_one_that_was_scaled_away_in_a_pause_returns_with_its_revision() -> None:
    world = updating(2, 4).world
    for goal in (PAUSE, ScaleGoal("shop", "db", 0), ScaleGoal("shop", "db", 2)):
        world.reach(goal)
    assert serving(world) == {1: 2, 2: 1}


@pytest.mark.parametrize("count", [None, 1, 2])
def test_a_standby_node_does_not_take_the_place_of_one_that_is_lost(count: int | None) -> None:
    lose(world := running(db(standby=1)), "h1")
    if count:
        world.reach(ScaleGoal("shop", "db", count))
    (cluster := Cluster(world)).go(3)
    assert list(serving(world)) == [2] * (count == 2)
    bring(world, "h1")
    cluster.settle()
    assert 1 in serving(world)


def test_of_two_that_are_lost_the_one_returns_that_has_served() -> None:
    (world := running(db(standby=1))).wish(add_nodes("shop", "db", name="shop-db-3"))
    lose(world, "h2", "h3")
    assert list(world.state.networks["shop/db"].returning) == ["shop-db-3"]


def test_one_that_cannot_end_without_its_agent_keeps_no_other_from_starting() -> None:
    world = running(db(2))
    world.state = replace(world.state, present=world.state.present - {"h2"})
    world.wish(apply_platform(db(1, **NEW)))
    Cluster(world).go(5)
    assert serving(world) == {1: 2}


def test_one_that_stands_by_without_its_agent_keeps_no_other_from_starting() -> None:
    world = (cluster := updating(2, 3, update={"maxUnavailable": 2})).world
    world.state = replace(world.state, present=world.state.present - {"h2"})
    world.reach(RestartGoal("shop", "db", 1))
    cluster.go(5)
    assert serving(world) == {1: 3}


def test_a_lower_count_does_not_start_the_higher_one_whose_host_is_back_first() -> None:
    lose(world := running(db(2)), "h1", "h2")
    bring(world, "h2")
    world.reach(ScaleGoal("shop", "db", 1))
    assert list(world.state.networks["shop/db"].returning) == ["shop-db-1"]


def test_an_apply_that_breaks_off_has_not_lowered_the_count_alone() -> None:
    world = running(db(2))
    world.carry_out(plan(world.state, apply_platform(db(1)).goal(world.state)).steps[0])
    assert list(serving(world)) == [1, 2], "the document may be refused yet, or a start fail"
    lose(world, "h1")
    assert list(world.state.networks["shop/db"].returning) == ["shop-db-1"]
    world.wish(apply_platform(db(1)))
    assert not serving(world) and world.state.networks["shop/db"].count == 1


def test_an_update_stops_those_first_that_are_too_many() -> None:
    (world := running(db(3))).reach(CountGoal("shop", "db", 3, 2, "idle"))
    world.reach(RestartGoal("shop", "db", 1))
    Cluster(world).settle()
    assert serving(world) == {1: 2, 2: 2}


def test_an_old_one_returns_while_the_canary_cannot_start() -> None:
    update = {"canary": {"nodes": 1}}
    (world := running(db(2, update=update))).wish(apply_platform(db(2, update=update, **NEW)))
    lose(world, "h1", "h2")
    world.reach(HostGoal("h1", "draining", stops=True))
    bring(world, "h1")
    bring(world, "h2")
    Cluster(world).go(5)
    assert serving(world) == {2: 1}


def test_no_repair_waits_for_old_tasks_after_the_document_from_before_was_applied() -> None:
    tasks = {"migrate": {"command": ["true"]}}
    world = running(db(tasks=tasks))
    for document in (db(tasks=tasks, **NEW), db(tasks=tasks)):
        world.wish(apply_platform(document))
    assert not world.state.undone_tasks("shop/db", 1)


def test_one_that_has_just_started_serves_though_its_undo_is_paused() -> None:
    world = (cluster := updating(1, 3)).world
    world.reach(RevisionGoal("shop", "db", 1))
    world.reach(PAUSE)
    cluster.go(3)
    assert serving(world) == {1: 2}


def test_a_node_that_a_threshold_has_given_up_does_not_stay_for_one_that_is_lost_next() -> None:
    (world := running(db(2))).reach(CountGoal("shop", "db", 2, 1, "idle"))
    lose(world, "h1")
    assert not serving(world) and list(world.state.networks["shop/db"].returning) == ["shop-db-1"]


def test_a_threshold_stops_no_node_while_one_that_would_stay_is_ill() -> None:
    state = replace(running(db(2)).state, holdings={}, ill={"shop-db-1": "not healthy"})
    with pytest.raises(PlanRefused, match="shop-db-1 to serve"):
        plan(state, CountGoal("shop", "db", 2, 1, "idle"))


@pytest.mark.parametrize("count", [1, 2])
def test_node_add_does_not_succeed_with_fewer_nodes_while_one_is_lost(count: int) -> None:
    lose(world := running(db(2)), "h2")
    with pytest.raises(PlanRefused, match="--name"):
        world.wish(add_nodes("shop", "db", count))


def test_to_add_a_node_by_name_that_is_awaited_brings_no_further_one() -> None:
    world = updating(1, 2).world
    world.wish(add_nodes("shop", "db", name="shop-db-1"))
    assert world.state.networks["shop/db"].count == 1

# SPDX-License-Identifier: AGPL-3.0-or-later
"""On which port the nodes of a network without ``health`` are asked, while its ports change."""

from __future__ import annotations

import pytest

from odyssey.services import handle
from tests.unit.deciding.cluster import Cluster
from tests.unit.planning.wishes import call
from tests.unit.planning.worlds import Json, network, opening, platform, running

UNDO = call("undoRollout", {"platform": "shop", "Network": {"name": "app"}})


def serving(version: str, *ports: int) -> Json:
    """A platform whose one network has these ports open, and names no check."""
    app = network(1, command=[version]) | ({"exposedTo": {"edge": opening(*ports)}} if ports else {})
    del app["health"]
    return platform({"app": app})


def changing(old: Json, new: Json) -> Cluster:
    """A cluster that has just been given another document."""
    cluster = Cluster(running(old))
    cluster.world.wish(handle(call("addPlatform", {"document": new})))
    return cluster


def asked(cluster: Cluster, revision: int) -> int | None:
    """The port on which a new node of a revision is asked."""
    made = cluster.world.state.made("shop/app", revision)
    assert made is not None
    return made.health.get("port")


@pytest.mark.parametrize(("old", "new"), [(80, 8080), (8080, 80)])
def test_in_an_update_to_another_port_each_revision_is_asked_on_its_own(old: int, new: int) -> None:
    cluster = changing(serving("1", old), serving("2", new))
    assert (asked(cluster, 1), asked(cluster, 2)) == (old, new)


@pytest.mark.parametrize("old", [(), (8080,)])
def test_an_undo_is_not_asked_on_a_port_that_came_later(old: tuple[int, ...]) -> None:
    cluster = changing(serving("1", *old), serving("2", 80, *old))
    cluster.settle()
    assert not cluster.world.wish(handle(UNDO)).notes
    assert asked(cluster, 1) == min(old, default=None)


def test_an_undo_whose_port_is_closed_has_to_serve_on_one_that_is_open_and_says_so() -> None:
    cluster = changing(serving("1", 80), serving("2", 8080))
    cluster.settle()
    assert "port 80, which is closed" in " ".join(cluster.world.wish(handle(UNDO)).notes)
    assert asked(cluster, 1) == 8080


def test_a_port_that_is_opened_without_an_update_is_asked_from_then_on() -> None:
    assert asked(changing(serving("1"), serving("1", 80)), 1) == 80


@pytest.mark.parametrize(("ports", "warns"), [((80,), True), ((80, 8080), False), ((), False)])
def test_a_plan_warns_where_nodes_stay_and_the_port_of_their_check_gives_way(
    ports: tuple[int, ...], warns: bool
) -> None:
    world = Cluster(running(serving("1", 8080))).world
    plan = world.wish(handle(call("addPlatform", {"document": serving("1", *ports)})))
    assert ("tcp 80 in place of tcp 8080: unless" in " ".join(plan.notes)) == warns


def test_the_plan_that_mends_a_slip_does_not_say_that_the_nodes_listen_on_the_wrong_port() -> None:
    world = changing(serving("1", 8080), serving("1", 80)).world
    plan = world.wish(handle(call("addPlatform", {"document": serving("1", 8080)})))
    assert "tcp 8080 in place of tcp 80: unless" in " ".join(plan.notes)


@pytest.mark.parametrize(("port", "checked"), [(808, True), (8081, False)])
def test_a_plan_warns_once_of_a_slip_at_a_border_where_users_keep_the_port_open(port: int, checked: bool) -> None:
    def used(exposed: int) -> Json:
        return platform(serving("1", exposed)["networks"] | {"lb": network(2, dependsOn={"app": opening(8080)})})

    plan = running(used(8080)).wish(handle(call("addPlatform", {"document": used(port)})))
    (note,) = (one for one in plan.notes if f"tcp {port} in place of tcp 8080" in one)
    assert ("no later node becomes healthy" in note) == checked


@pytest.mark.parametrize("checked", [False, True])
def test_the_document_from_before_an_undo_is_no_slip(checked: bool) -> None:
    old, new = serving("1", 80), serving("2", 8080)
    for document, port in ((old, 80), (new, 8080)) if checked else ():
        document["networks"]["app"]["health"] = {"type": "tcp", "port": port}
    cluster = changing(old, new)
    cluster.settle()
    cluster.world.wish(handle(UNDO))
    assert not cluster.world.wish(handle(call("addPlatform", {"document": old}))).notes


def test_a_plan_warns_once_where_the_check_passes_to_a_port_that_was_open_before() -> None:
    plan = running(serving("1", 80, 90)).wish(handle(call("addPlatform", {"document": serving("1", 90)})))
    assert ["tcp 90 in place of tcp 80" in note for note in plan.notes] == [True]

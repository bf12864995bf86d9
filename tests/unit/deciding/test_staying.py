# SPDX-License-Identifier: AGPL-3.0-or-later
"""Which nodes stay when a network shrinks, whoever asks for that."""

from collections.abc import Callable
from dataclasses import replace
from typing import Any

import pytest

from odyssey.deciding.canary import Answers
from odyssey.model.revisions import CANARY, PAUSED
from odyssey.planning.goals import CountGoal, HostGoal
from tests.unit.deciding.cluster import Cluster
from tests.unit.planning.wishes import apply_platform, remove_nodes, scale_network
from tests.unit.planning.worlds import World, inventory, network, platform, running

Shrink = Callable[[World], object]
COMMANDS: list[Shrink] = [
    lambda world: world.wish(scale_network("shop", "app", 2)),
    lambda world: world.wish(remove_nodes("shop", "app", 2)),
    lambda world: world.wish(apply_platform(platform({"app": network(1, count=2)}))),
]


def threshold(world: World) -> None:
    world.reach(CountGoal("shop", "app", 4, 2, "idle"))
    Cluster(world).settle()


def grown(away: tuple[str, ...], **more: Any) -> World:
    """Four nodes, of which the first two began while some hosts were away."""
    world = running(platform({"app": network(1, count=2)}), absent=away, **more)
    world.state = replace(world.state, present=world.state.present.union(away))
    world.wish(apply_platform(platform({"app": network(1, count=4)})))
    return world


def left(world: World) -> dict[int, str]:
    return {node.ordinal: node.host for node in world.state.admitted("shop/app")}


@pytest.mark.parametrize("shrink", [*COMMANDS, threshold])
def test_those_that_stay_share_no_host(shrink: Shrink) -> None:
    shrink(world := grown(("h1", "h2")))
    assert left(world) == {1: "h3", 3: "h1"}


def test_those_that_stay_share_no_rack() -> None:
    document = inventory()
    for host, rack in zip(document["hosts"].values(), "aab", strict=True):
        host["labels"]["rack"] = rack
    threshold(world := grown(("h3",), documents={"inventory": document}))
    assert left(world) == {1: "h1", 3: "h3"}


@pytest.mark.parametrize("shrink", COMMANDS)
def test_no_healthy_node_goes_in_place_of_an_ill_one(shrink: Shrink) -> None:
    world = grown(())
    ill = replace(world.state.holdings["h1"], unhealthy={"shop-app-1": "no answer"})
    world.state = replace(world.state, holdings={**world.state.holdings, "h1": ill})
    shrink(world)
    assert left(world) == {2: "h2", 3: "h3"}


@pytest.mark.parametrize("shrink", COMMANDS)
def test_nor_in_place_of_one_whose_host_is_silent_and_not_lost_yet(shrink: Shrink) -> None:
    world = grown(())
    world.state = replace(world.state, present=world.state.present - {"h1"})
    shrink(world)
    assert left(world) == {2: "h2", 3: "h3"}


def on_trial(canaries: int, count: int = 4, **update: Any) -> Cluster:
    """An update whose first nodes are watched; they have hosts to themselves."""
    world = running(platform({"app": network(1, count=count)}), absent=("h1", "h2"))
    world.state = replace(world.state, present=world.state.present | {"h1", "h2"})
    update |= {"canary": {"nodes": canaries}, "onFailure": "pause", "soak": 0}
    world.wish(apply_platform(platform({"app": network(1, count=count, environment={"A": "b"}, update=update)})))
    (cluster := Cluster(world)).go(12)
    assert world.state.rollout("shop/app").state == CANARY
    return cluster


def serving(cluster: Cluster) -> list[int]:
    return sorted(node.revision for node in cluster.world.state.admitted("shop/app"))


@pytest.mark.parametrize("shrink", [*COMMANDS[:2], lambda world: world.reach(CountGoal("shop", "app", 4, 2, "idle"))])
def test_a_canary_that_has_failed_goes_first(shrink: Shrink) -> None:
    cluster = on_trial(1)
    cluster.answers = {1: Answers(500, 0), 2: Answers(50, 25)}
    cluster.go(2)
    assert cluster.world.state.rollout("shop/app").state == PAUSED
    shrink(cluster.world)
    cluster.go(5)
    assert serving(cluster) == [1, 1]


@pytest.mark.parametrize("canaries", [1, 2])
@pytest.mark.parametrize("wish", [scale_network("shop", "app", 1), remove_nodes("shop", "app", 3)])
def test_a_canary_is_not_left_alone_before_it_is_judged(canaries: int, wish: Any) -> None:
    cluster = on_trial(canaries)
    cluster.world.wish(wish)
    cluster.go(8)
    assert serving(cluster) == [1, 2]
    cluster.answers = {1: Answers(500, 0), 2: Answers(500, 0)}
    cluster.settle()
    assert serving(cluster) == [2]


@pytest.mark.parametrize(("update", "revisions"), [({}, [1, 2]), ({"maxUnavailable": 1}, [2])])
def test_an_only_node_stays_beside_its_canary_unless_it_may_go_first(update: Any, revisions: list[int]) -> None:
    assert serving(on_trial(1, count=1, **update)) == revisions


def cut_off(world: World) -> None:
    world.state = replace(world.state, cut={"h3": "no carrier"})


@pytest.mark.parametrize("state", [CANARY, PAUSED])
@pytest.mark.parametrize("trouble", [cut_off, lambda world: world.reach(HostGoal("h3", "draining"))])
def test_old_nodes_leave_their_host_while_an_update_is_undecided(state: str, trouble: Shrink) -> None:
    cluster = on_trial(1)
    cluster.answers = {2: Answers(50, 25 if state == PAUSED else 0)}
    cluster.go(2)
    trouble(cluster.world)
    cluster.go(20)
    assert "h3" not in left(cluster.world).values()
    assert (serving(cluster), cluster.world.state.rollout("shop/app").state) == ([1, 1, 1, 2], state)
    assert trouble is cut_off or (cluster.least, cluster.most) == (4, 5)


@pytest.mark.parametrize("count", [1, 2, 4])
def test_a_canary_leaves_its_host_and_no_old_node_in_its_place(count: int) -> None:
    cluster = on_trial(1, count)
    before = serving(cluster)
    (host,) = (node.host for node in cluster.world.state.admitted("shop/app") if node.revision == 2)
    cluster.world.reach(HostGoal(host, "draining"))
    assert not cluster.go(15).goals
    assert host not in left(cluster.world).values() and serving(cluster) == before


@pytest.mark.parametrize("trouble", [cut_off, lambda world: world.reach(HostGoal("h3", "draining"))])
def test_the_only_old_node_beside_a_failed_canary_gets_a_successor(trouble: Shrink) -> None:
    cluster = on_trial(1, count=1)
    cluster.answers = {1: Answers(500, 0), 2: Answers(50, 25)}
    cluster.go(2)
    trouble(cluster.world)
    for _ in range(10):
        cluster.go(1)
        assert trouble is cut_off or 1 in serving(cluster)
    assert "h3" not in left(cluster.world).values() and serving(cluster) == [1, 2]


@pytest.mark.parametrize("host", ["h1", "h2"])
def test_a_canary_takes_the_place_of_the_old_node_on_its_host(host: str) -> None:
    world = running(platform({"app": network(1, count=2)}))
    for other in {"h1", "h2", "h3"} - {host}:
        world.reach(HostGoal(other, "cordoned"))
    world.wish(apply_platform(platform({"app": network(1, count=2, environment={"A": "b"}, update={"canary": {}})})))
    (cluster := Cluster(world)).go(15)
    assert (serving(cluster), sorted(left(world).values())) == ([1, 2], ["h1", "h2"])


def lost(cluster: Cluster) -> None:
    cluster.lost = {"h3": "no power"}
    cluster.world.state = replace(cluster.world.state, present=cluster.world.state.present - {"h3"})


@pytest.mark.parametrize("state", [CANARY, PAUSED])
@pytest.mark.parametrize("surge", [1, 2])
def test_more_canaries_than_the_count_are_not_left_alone(state: str, surge: int) -> None:
    cluster = on_trial(2, count=2, maxSurge=surge)
    cluster.answers = {2: Answers(20, 10 if state == PAUSED else 0)}
    cluster.go(2)
    lost(cluster)
    cluster.world.reach(CountGoal("shop", "app", 2, 1, "idle"))
    assert not cluster.go(10).goals
    assert (serving(cluster), cluster.world.state.rollout("shop/app").state) == ([1, 2], state)


@pytest.mark.parametrize(("count", "revisions"), [(1, [1, 3]), (2, [1, 3]), (4, [1, 1, 1, 3])])
def test_the_next_canary_takes_the_place_of_the_one_that_failed(count: int, revisions: list[int]) -> None:
    cluster = on_trial(1, count)
    cluster.answers = {2: Answers(50, 25)}
    cluster.go(2)
    mended = network(1, count=count, environment={"A": "c"}, update={"canary": {"nodes": 1}, "soak": 0})
    cluster.world.wish(apply_platform(platform({"app": mended})))
    assert not cluster.go(10).goals
    assert serving(cluster) == revisions

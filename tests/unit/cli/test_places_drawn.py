# SPDX-License-Identifier: AGPL-3.0-or-later
"""Sites, racks and machines in `fabric draw` and `fabric show`."""

from __future__ import annotations

import itertools
import random
import re
from collections.abc import Iterator, Mapping
from typing import Any
from xml.etree import ElementTree

import pytest

from odyssey.cli.drawing import draw
from odyssey.cli.drawing.places import framed_layout
from odyssey.cli.drawing.svg import Box
from tests.page.large import LARGE_SITES, SMALL_SITES, Cluster
from tests.unit.cli.conftest import Ctl
from tests.unit.cli.fake import FakeDaemon
from tests.unit.cli.test_fabric import alarm, words

Json = Mapping[str, Any]
RACKS = ("a/r1", "a/r2", "b/row1/3", "/r1")


def shapes(svg: str, kind: str) -> list[ElementTree.Element]:
    return [one for one in ElementTree.fromstring(svg).iter() if kind in one.get("class", "").split()]


def titled(svg: str) -> dict[str, Box]:
    """Rectangles by the first word of their title: machines and nodes among them."""
    return {
        re.split("[,:]", one[0].text or "")[0]: Box(*(float(one.attrib[key]) for key in ("x", "y", "width", "height")))
        for one in ElementTree.fromstring(svg).iter() if one.tag.endswith("}rect") and len(one)
    }  # fmt: skip


def within(inner: Box, outer: Box) -> bool:
    return outer.holds(inner.x, inner.y) and outer.holds(inner.right, inner.bottom)


def apart(a: Box, b: Box) -> bool:
    return a.right <= b.x or b.right <= a.x or a.bottom <= b.y or b.bottom <= a.y


def labelled_anyhow(seed: int) -> Json:
    """Few or many hosts, whose labels and those of their switches have nothing to do with the cables."""
    chance, fabric = random.Random(seed), Cluster(2, 8, (6, 30)[seed % 2], 40, troubled=False, machines=2).fabric()
    racks = [{"rack": rack, **({"site": rack[0]} if rack[0] != "/" else {})} for rack in RACKS]
    for one in (*fabric["switches"].values(), *fabric["hosts"].values()):
        one |= chance.choice([{}, {"site": "a"}, {"site": "eu/c"}, *racks])
        for place in filter(None, (one.get("site"), one.get("rack"))):
            fabric["places"][place] = {"use": "open", "reason": "open"}
    return fabric


def fabrics() -> Iterator[Json]:
    yield from (SMALL_SITES.fabric(), LARGE_SITES.fabric(), *map(labelled_anyhow, range(20)))


def test_a_frame_holds_what_its_labels_name_and_touches_nothing_else() -> None:
    for fabric in fabrics():
        layout = framed_layout(fabric)
        hosts = layout.hosts | {name: cell for group in layout.groups for name, cell in group.cells.items()}
        things = [(hosts[name], one) for name, one in fabric["hosts"].items()]
        things += [(layout.switches[name], one) for name, one in fabric["switches"].items()]
        for place, (box, one) in itertools.product(fabric["places"], things):
            relation = within if place in (one.get("site"), one.get("rack")) else apart
            assert relation(box, layout.frames[place]), (place, one)
        boxes = [*(box for box, _ in things), layout.borders["internet"]]
        assert all(apart(a, b) for a, b in itertools.combinations(boxes, 2))
        assert all(within(box, Box(0, 0, layout.width, layout.bottom)) for box in (*boxes, *layout.frames.values()))


def test_among_rows_of_racks_no_link_passes_through_a_switch_or_a_host() -> None:
    fabric = LARGE_SITES.fabric()
    layout, svg = framed_layout(fabric), draw(fabric)
    boxes = [*layout.switches.values(), *(group.frame for group in layout.groups)]
    courses = [one.attrib["d"] for one in (*shapes(svg, "link"), *shapes(svg, "cut")) if "H" in one.attrib["d"]]
    assert len(courses) == len(fabric["links"]) + len(fabric["borders"]["internet"]["ports"])
    for course in courses:
        start, *moves = course.split()
        points = [tuple(map(float, start[1:].split(",")))]
        for move in moves:
            x, y = points[-1]
            points.append((float(move[1:]), y) if move[0] == "H" else (x, float(move[1:])))
        for (x1, y1), (x2, y2) in itertools.pairwise(points[1:-1]):
            assert all(apart(Box(min(x1, x2), min(y1, y2), abs(x2 - x1), abs(y2 - y1)), box) for box in boxes), course


@pytest.mark.parametrize("cluster", [SMALL_SITES, LARGE_SITES, Cluster(0, 2, 3, 12, machines=2)])
def test_a_machine_lies_in_its_hypervisor_and_holds_its_nodes(cluster: Cluster) -> None:
    svg = draw(cluster.fabric())
    boxes, inside = titled(svg), [node for node in cluster.state.nodes.values() if node.within]
    assert inside and all(within(boxes[node.name], boxes[node.host]) for node in inside)
    hosts = [Box(*(float(one.attrib[key]) for key in ("x", "y", "width", "height"))) for one in shapes(svg, "host")]
    for name, machine in cluster.state.machines.items():
        assert within(boxes[name], hosts[int(machine.within[1:]) - 1])
    assert cluster.state.machines.keys() <= set(words(svg))


def test_a_frame_tells_its_use_and_its_alarm_and_a_machine_that_it_boots() -> None:
    fabric = {**SMALL_SITES.fabric(), "alarms": [alarm("rack/south/r1", "rack south/r1 is lost")]}
    fabric["places"]["north"] = {"use": "draining", "reason": "drained by alice"}
    fabric["hosts"]["h3"]["machines"]["web-2"] |= {"booting": True, "connected": False}
    svg = draw(fabric)
    assert [one[0].text for one in shapes(svg, "closed")] == ["site north: drained by alice"]
    assert [one[0].text for one in shapes(svg, "wrong")] == ["rack south/r1: open"]
    assert [words(svg).count(word) for word in ("drained", "boots", "!")] == [1, 1, 1]


def test_show_tells_places_and_machines_only_where_there_are_some(ctl: Ctl, daemon: FakeDaemon) -> None:
    daemon.answers["fabric.show"] = SMALL_SITES.fabric()
    rows = [" ".join(line.split()) for line in ctl("fabric", "show").stdout.splitlines()]
    for begin in ("north open 5 3 7", "leaf3 north/r2 ", "web-1 north/r2 h3 yes leaf3:3, leaf4:3 - - - shop-cache-2"):
        assert any(row.startswith(begin) for row in rows), begin
    daemon.answers["fabric.show"] = Cluster(0, 2, 3, 12).fabric()
    assert not {"PLACE", "WITHIN"} & set(ctl("fabric", "show").stdout.split())

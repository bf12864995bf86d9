# SPDX-License-Identifier: AGPL-3.0-or-later
"""Tables: readable on a terminal of 80 columns, whole in a pipe."""

from __future__ import annotations

import re
from typing import Any

import pytest
from hypothesis import given
from hypothesis import strategies as st

from odyssey.cli.table import Column, fit
from odyssey.cli.text import columns, extent
from tests.unit.cli.conftest import Ctl
from tests.unit.cli.fake import FakeDaemon
from tests.unit.cli.test_questions import HOST, NETWORK, NODE, SWITCH, TX
from tests.unit.cli.test_terminal import on_terminal

PLATFORM, TIER = "webshop-staging", "recommendations"
REASON = "h2: there is no image registry.example.com/webshop/recommendations:2026.12.3 and it cannot be pulled"
LONG: dict[str, Any] = {
    "node.list": {
        "nodes": [
            {
                **NODE, "node": f"{PLATFORM}-{TIER}-{number}", "platform": PLATFORM, "network": TIER, "weight": 100,
                "host": f"ams2-rack14-node{number:02}", "address": f"172.16.20.{number}",
                "image": "registry.example.com/webshop/recommendations:2026.12.3",
            }
            for number in (8, 9, 10)
        ]
    },
    "network.list": {"networks": [{**NETWORK, "platform": PLATFORM, "network": TIER, "image": "registry.test/web:1"}]},
    "switch.list": {"switches": [{**SWITCH, "switch": f"ams2-leaf-{number}", "use": "used"} for number in (1, 2)]},
    "tx.list": {
        "transactions": [
            {**TX, "id": "ctl-1666f5e4a7.12", "created": "2026-12-17T17:08:38.367658Z"},
            {**TX, "id": "ctl-1666f5e4a7.13", "state": "aborted", "reason": REASON},
        ]
    },
    "host.list": {"hosts": [{**HOST, "host": "ams2-rack14-node08", "labels": {"zone": "ams2", "rack": "ams2-14"}}]},
}  # fmt: skip
NAMES = {
    "node": [f"{PLATFORM}-{TIER}-8", "ams2-rack14-node08", "admitted"],
    "network": [PLATFORM, TIER, "COUNT", "ADMITTED"],
    "switch": ["ams2-leaf-1", "yes", "used"],
    "tx": ["ctl-1666f5e4a7.13", "aborted", "h2: there is no image", "it cannot"],
    "host": ["ams2-rack14-node08", "1/50"],
}


@pytest.mark.parametrize("group", NAMES)
def test_a_terminal_of_80_columns_splits_no_cell(daemon: FakeDaemon, group: str) -> None:
    daemon.answers.update(LONG)
    code, seen = on_terminal(daemon, group, "ls", COLUMNS="80", NO_COLOR="1")
    assert code == 0
    assert max(map(len, seen.splitlines())) <= 80
    for name in NAMES[group]:
        assert name in seen


def test_every_column_is_there_in_a_pipe_and_when_asked_for(ctl: Ctl, daemon: FakeDaemon) -> None:
    daemon.answers.update(LONG)
    piped = ctl("node", "ls").stdout
    assert [len(re.split(" {2,}", line)) for line in piped.splitlines()] == [11] * 4
    _, wide = on_terminal(daemon, "node", "ls", "-o", "wide", COLUMNS="80", NO_COLOR="1")
    assert wide.splitlines() == piped.splitlines()


def test_what_the_name_holds_goes_first() -> None:
    shape = (Column("NODE", "n"), Column("PLATFORM", "p", spare=1), Column("IMAGE", "i", spare=2))
    told = [("shop-app-1", "shop", "app:1")]
    assert [column.key for column in fit(shape, told, 20)[0]] == ["n", "i"]
    own_name = [("primary", "shop", "app:1")]
    assert [column.key for column in fit(shape, own_name, 20)[0]] == ["n", "p"]


WORDS = st.lists(st.text("abcé漢", min_size=1, max_size=40), min_size=1, max_size=9).map(" ".join)


@given(st.integers(1, 5).flatmap(lambda size: st.lists(st.tuples(*[WORDS] * size), min_size=1)), st.integers(20, 120))
def test_nothing_of_a_kept_column_is_lost_and_no_line_is_too_long(rows: list[tuple[str, ...]], width: int) -> None:
    shape = [Column(f"C{index}", str(index), spare=index % 3) for index in range(len(rows[0]))]
    kept, lines = fit(shape, rows, width)
    assert kept[0] is shape[0]
    for at, column in enumerate(kept):
        shown = "".join(line[at] for line in lines)
        assert shown.replace(" ", "") == "".join(row[int(column.key)] for row in rows).replace(" ", "")
    needed = max(extent(line) for line in columns([tuple(column.heading for column in kept), *lines]))
    assert needed <= max(width, 80)  # one name alone may be longer than a terminal

# SPDX-License-Identifier: AGPL-3.0-or-later
"""`odysseyctl status`: what is wrong comes first, fits on a terminal, and scripts can ask for it."""

from __future__ import annotations

import json
from typing import Any

import pytest

from tests.unit.cli.conftest import Ctl
from tests.unit.cli.fake import FakeDaemon

AWAY = {
    "severity": "major", "subject": "host/h2", "since": 1_700_000_000.0, "affects": ["node/shop-app-2"],
    "text": "h2 is away, and its cables are dead, with 12 nodes; 1 transaction waits for it\x1b[31m",
    "remedy": "look at its power; if it never comes back: odysseyctl tx resolve shop-apply-7c1f0d0b6f1d.3",
}  # fmt: skip
STATUS: dict[str, Any] = {"cluster": "lab", "epoch": 3, "index": 41, "peers": [], "transactions": {"open": 0}}


@pytest.fixture
def answering(daemon: FakeDaemon) -> FakeDaemon:
    daemon.answers |= {"status": {**STATUS, "alarms": [AWAY]}, "alarm.list": {"alarms": [AWAY]}}
    return daemon


@pytest.mark.usefixtures("answering")
def test_what_is_wrong_comes_first_and_fits_into_80_columns(ctl: Ctl) -> None:
    result = ctl("status")
    assert result.exit_code == 0
    lines = result.stdout.splitlines()
    assert lines[0] == "Wrong now: 1 major"
    assert lines[1].startswith("major     h2 is away, and its cables are dead, with 12 nodes;")
    assert max(map(len, lines)) <= 80
    assert "shop-apply-7c1f0d0b6f1d.3" in result.stdout, "what is there to be copied is whole"
    assert "\x1b" not in result.stdout
    assert result.stdout.index("look at its power") < result.stdout.index("Epoch")


@pytest.mark.usefixtures("answering")
def test_json_has_the_list_beside_the_rest(ctl: Ctl) -> None:
    assert json.loads(ctl("status", "-o", "json").stdout) == {**STATUS, "alarms": [AWAY]}


def test_a_check_exits_1_for_what_is_bad_enough(ctl: Ctl, answering: FakeDaemon) -> None:
    assert ctl("status", "--check").exit_code == 1
    assert ctl("status", "--check", "major", "-o", "json").exit_code == 1
    assert ctl("status", "--check", "critical").exit_code == 0
    assert {method for method, _ in answering.calls} == {"alarm.list"}
    answering.answers["alarm.list"] = {"alarms": []}
    assert (ctl("status", "--check").exit_code, ctl("status", "--check").stdout) == (0, "Nothing is wrong.\n")


@pytest.mark.parametrize(("release", "role"), [("1.0.0", "leads"), (None, "led last")])
def test_a_standby_says_only_of_a_leader_that_it_hears_that_it_leads(
    ctl: Ctl, daemon: FakeDaemon, release: str | None, role: str
) -> None:
    leader = {"name": "o1", "address": "192.0.2.1:7420", "leads": True, "release": release, "behind": None}
    daemon.answers["status"] = {**STATUS, "name": "o2", "role": "standby", "alarms": [], "orchestrators": [leader]}
    assert f"o1 {role} 192" in " ".join(ctl("status").stdout.split())

# SPDX-License-Identifier: AGPL-3.0-or-later
"""What the report has to tell, since no plan does."""

from __future__ import annotations

import pytest

from odyssey.compose import Kind
from tests.unit.compose.support import SHOP, made, told


@pytest.mark.parametrize(("more", "warned"), [
    ("image: app", True),
    ("image: postgres, command: psql -h db -f seed.sql", True),
    ("image: app, restart: on-failure", True),
    ("image: app, deploy: {restart_policy: {condition: none}}", True),
    ("image: app, deploy: {restart_policy: {delay: 5s}}", False),
    ("image: app, restart: unless-stopped", False),
    ("image: app, scale: 0", False),
    ("image: app, ports: ['53:53/udp']", False),
    ("image: app, healthcheck: {test: ping}", False),
])  # fmt: skip
def test_a_service_that_may_be_a_job_is_named_before_it_runs_again_and_again(more: str, warned: bool) -> None:
    steps = made(f"{SHOP}  seed: {{depends_on: [db], {more}}}").report.steps
    found = [step for step in steps if "again and again" in step]
    assert ["(seed)" in step and "scale: 0" in step for step in found] == [True] * warned


def test_a_file_that_is_left_out_is_not_also_told_to_be_in_the_node() -> None:
    large = "a\n" * 100_000
    said = told("volumes: [./a:/a, ./b:/b, ./c:/c]", Kind.CHANGED, a=large, b=large, c__x=large, c__y="y")
    assert said.splitlines() == ["volumes: a: /a, read-only in the node", "volumes: c: /c/y, read-only in the node"]

# SPDX-License-Identifier: AGPL-3.0-or-later
"""Projects that are set up by a ``.env``, with a default for all that it leaves out."""

from __future__ import annotations

import pytest

from tests.unit.compose.support import networks, service


@pytest.mark.parametrize(
    ("zero", "unsaid"),
    [
        ("mem_limit: 0", ""),
        ("mem_limit: 0m", ""),
        ("deploy: {resources: {limits: {memory: '${MEMORY:-0}', cpus: '0'}}}", ""),
        ("deploy: {resources: {limits: {memory: '0'}, reservations: {memory: 2g}}}", "mem_limit: 2g"),
        ("healthcheck: {test: x, interval: 0s, timeout: '0', retries: 0}", "healthcheck: {test: x}"),
    ],
)
def test_zero_is_as_if_nothing_were_said(zero: str, unsaid: str) -> None:
    assert service(zero) == service(unsaid)


def test_a_fraction_and_no_time_to_stop_are_meant() -> None:
    assert service("mem_limit: 0.25g")["resources"] == {"memoryMiB": 256}
    assert service("stop_grace_period: '0'")["stopGrace"] == 0


def test_profiles_that_are_called_like_services_open_nothing() -> None:
    text = "services: {db: {image: postgres}, web: {image: a, depends_on: [db]}, css: {image: b, env_file: .env}}"
    assert "dependsOn" not in networks(text, _env="COMPOSE_PROFILES=db,web")["css"]

# SPDX-License-Identifier: AGPL-3.0-or-later
"""A name with several addresses spreads no load (mesos-dns 507), and the plan says so."""

from __future__ import annotations

import pytest

from tests.unit.planning.wishes import apply_platform
from tests.unit.planning.worlds import World, shop


@pytest.mark.parametrize(("follows", "service", "told"), [(False, False, 1), (True, False, 0), (False, True, 0)])
def test_nodes_that_would_get_no_request_are_told(follows: bool, service: bool, told: int) -> None:
    document = shop()
    if not follows:
        del document["networks"]["lb"]["onChange"]
    if service:
        document["networks"]["app"]["service"] = {}
    assert sum("only its first node" in note for note in World().wish(apply_platform(document)).notes) == told

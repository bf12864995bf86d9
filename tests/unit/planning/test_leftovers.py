# SPDX-License-Identifier: AGPL-3.0-or-later
"""What outlives a platform."""

from __future__ import annotations

from dataclasses import replace

from odyssey.model.secrets import Secret
from tests.unit.planning import wishes
from tests.unit.planning.worlds import running


def test_a_removal_names_the_secrets_that_stay() -> None:
    world = running()
    world.state = replace(world.state, secrets={"shop/key": Secret("1-a"), "shop2/key": Secret("1-a")})
    assert any(note.endswith("`secret rm`: shop/key") for note in world.wish(wishes.remove_platform("shop")).notes)

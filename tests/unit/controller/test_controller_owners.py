# SPDX-License-Identifier: AGPL-3.0-or-later
"""No platform gets the cookies of another one by its choice of a name."""

from __future__ import annotations

from dataclasses import replace
from typing import Any

import pytest

from rdmp.participant import Refused
from tests.unit.controller import samples
from tests.unit.controller.participant_rig import Rig

pytest_plugins = ["tests.unit.controller.participant_rig"]

NETWORK = samples.network(9, "172.16.90.0/24", 190)
BALANCED = {"service/shop/lb": samples.service("shop/lb", "172.16.10.1", "shop-lb-1", "shop-lb-2")}
# The keys of their expose and service have the CRC-32 of those of shop/lb.
EXPOSED, SERVING = "z/hkjhjikkkihhhhkiihhh", "z/jjiihihjjkjkikiiihhh"
EXPOSE = {
    f"network/{EXPOSED}": NETWORK,
    f"expose/{EXPOSED}/edge": {**samples.shop()["expose/shop/lb/edge"], "network": EXPOSED},
}
SERVICE = {f"network/{SERVING}": NETWORK, f"service/{SERVING}": samples.service(SERVING, "172.16.90.1")}


@pytest.mark.parametrize("changes", [EXPOSE, SERVICE])
async def test_the_second_is_refused_and_learns_no_name(rig: Rig, changes: dict[str, Any]) -> None:
    await rig.carry_out(samples.shop() | BALANCED)
    with pytest.raises(Refused, match="rename the network") as refused:
        await rig.carry_out(changes)
    assert "shop" not in str(refused.value)


async def test_so_it_is_while_the_first_is_only_prepared(rig: Rig) -> None:
    await rig.carry_out(samples.shop())
    await rig.participant.prepare(rig.transaction(None, admit=BALANCED))
    with pytest.raises(Refused, match="rename the network"):
        await rig.carry_out(SERVICE)


async def test_two_that_were_decided_hold_nothing_up(rig: Rig) -> None:
    await rig.carry_out(samples.shop() | EXPOSE)
    await rig.carry_out(BALANCED)
    missed = rig.transaction(None, admit=dict.fromkeys(EXPOSE) | SERVICE)
    await rig.participant.prepare(replace(missed, operation={**missed.operation, "catchUp": True}))

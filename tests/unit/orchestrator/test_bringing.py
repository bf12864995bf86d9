# SPDX-License-Identifier: AGPL-3.0-or-later
"""What is told while hosts get images."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any
from unittest.mock import Mock, patch

from odyssey.orchestrator.images import Images, Told
from odyssey.planning.steps import Fetch


async def test_a_host_that_gets_several_images_has_come_as_far_as_all_of_them_together() -> None:
    says = {"a": {"from": "h3", "done": 90, "size": 100}, "b": {"from": "h2", "done": 0, "size": 300}}

    async def spread(image: str, _reference: str, hosts: list[str], told: Told) -> dict[str, str]:
        for host in hosts:
            told(host, says[image])
        return {}

    heard: dict[str, Mapping[str, Any]] = {}
    images = Images(Mock(), Mock(), Mock())
    with patch.object(images, "_spread", spread):
        await images.bring([Fetch("h1", "a", None), Fetch("h4", "a", None), Fetch("h1", "b", None)], heard.__setitem__)
    assert heard == {"h1": {"from": "h2, h3", "done": 90, "size": 400}, "h4": says["a"]}

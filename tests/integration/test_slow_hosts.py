# SPDX-License-Identifier: AGPL-3.0-or-later
"""A host that needs longer than `agent_timeout` to tell what it has."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any

import pytest

from rdmp.hub import Hub
from rdmp.rpc import RpcError, RpcTimeout
from tests.integration.orchestra import IMAGE, Orchestra
from tests.integration.test_placement import apply, orchestra
from tests.unit.planning.worlds import network, platform

__all__ = ["orchestra"]


def slow_holder(monkeypatch: pytest.MonkeyPatch, *, answers: int) -> None:
    """Only h1 has the image. It tells that so many times, to those who wait longer than the first one did."""
    real, holders, limits = Hub.call, {"h1"}, list[float]()

    async def call(hub: Hub, host: str, method: str, params: Mapping[str, Any], seconds: float, *more: Any) -> Any:
        if method == "image_fetch":
            if not params["sources"]:
                raise RpcError("failed", "no host that is connected has the image")
            holders.add(host)
            return {"image": IMAGE}
        if method != "holdings":
            return await real(hub, host, method, params, seconds, *more)
        if host == "h1":
            limits.append(seconds)
            if seconds <= limits[0] or limits.count(seconds) > answers:
                raise RpcTimeout("timeout", "no answer")
        return {"images": dict.fromkeys(params["images"], IMAGE if host in holders else None), "exchange": "h:7422"}

    monkeypatch.setattr(Hub, "call", call)


async def test_an_apply_waits_for_the_only_host_with_its_image(
    orchestra: Orchestra, monkeypatch: pytest.MonkeyPatch
) -> None:
    slow_holder(monkeypatch, answers=100)
    assert sorted((await apply(orchestra, 3)).values()) == ["h1", "h2", "h3"]


async def test_one_that_falls_silent_is_named(orchestra: Orchestra, monkeypatch: pytest.MonkeyPatch) -> None:
    slow_holder(monkeypatch, answers=1)
    document = platform({"app": network(30, count=3)})
    said = (await orchestra.serve("addPlatform", "apply", {"document": document}))["error"]["message"]
    assert "h1 may have the image, but did not answer" in said and "no host that is connected" not in said

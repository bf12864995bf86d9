# SPDX-License-Identifier: AGPL-3.0-or-later
"""Docker is replaced by another release while the agent runs."""

from __future__ import annotations

from unittest.mock import Mock

import docker.errors
import pytest

from agents.docker.engine import DockerEngine, DockerError


@pytest.mark.parametrize(
    "said",
    [
        "client version 1.41 is too old. Minimum supported API version is 1.44, please upgrade your client",
        "client version 1.52 is too new. Maximum supported API version is 1.41",
    ],
)
async def test_a_version_that_is_refused_is_agreed_anew(said: str, monkeypatch: pytest.MonkeyPatch) -> None:
    before, after = Mock(), Mock()
    before.inspect_image.side_effect = docker.errors.APIError("", Mock(status_code=400), said)
    after.inspect_image.return_value = {"Id": "sha256:1"}
    monkeypatch.setattr(DockerEngine, "new_client", Mock(side_effect=[before, after]))
    engine = DockerEngine("unix:///nowhere")
    with pytest.raises(DockerError) as refused:
        await engine.image("shop-app:1")
    assert refused.value.unreachable  # neither the image nor a node is to blame
    assert await engine.image("shop-app:1") == {"Id": "sha256:1"}
    engine.close()

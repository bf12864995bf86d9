# SPDX-License-Identifier: AGPL-3.0-or-later
"""Images that come from a registry."""

from __future__ import annotations

from agents.docker.images import Stored


def test_an_image_that_was_pulled_by_digest_is_known_and_kept_by_it() -> None:
    name = "r:5000/a@sha256:" + "a" * 64
    listed = {"Id": "sha256:" + "b" * 64, "RepoTags": None, "RepoDigests": [name], "Size": 1, "Created": 1}
    bare, tagged = Stored.parse(listed), Stored.parse({**listed, "RepoTags": ["r:5000/a:1"]})
    assert (bare.names, tagged.names) == ([name], ["r:5000/a:1"])
    assert tagged.is_among(frozenset([name])) and not tagged.is_among(frozenset(["r:5000/a:2"]))

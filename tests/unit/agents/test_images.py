# SPDX-License-Identifier: AGPL-3.0-or-later
"""Images that come from a registry."""

from __future__ import annotations

from agents.docker.images import Stored, login_advice


def test_an_image_that_was_pulled_by_digest_is_known_and_kept_by_it() -> None:
    name = "r:5000/a@sha256:" + "a" * 64
    listed = {"Id": "sha256:" + "b" * 64, "RepoTags": None, "RepoDigests": [name], "Size": 1, "Created": 1}
    bare, tagged = Stored.parse(listed), Stored.parse({**listed, "RepoTags": ["r:5000/a:1"]})
    assert (bare.names, tagged.names) == ([name], ["r:5000/a:1"])
    assert tagged.is_among(frozenset([name])) and not tagged.is_among(frozenset(["r:5000/a:2"]))


def test_a_pull_that_is_not_let_in_tells_where_the_password_goes() -> None:
    assert '"registries"' in str(login_advice("no basic auth credentials", None))
    assert "secret set _cluster/r " in str(login_advice("unauthorized: who?", {"user": "u", "secret": "r"}))
    assert login_advice("unexpected status from HEAD request: 401 Unauthorized", None)
    assert login_advice("manifest unknown", None) is None


def test_the_digest_that_containerd_adds_to_our_own_name_is_not_shown() -> None:
    assert Stored("sha256:a", ("odyssey-kept:a",), 1, 1, ("odyssey-kept@sha256:a",)).names == []

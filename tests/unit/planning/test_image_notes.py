# SPDX-License-Identifier: AGPL-3.0-or-later
"""What a plan tells where hosts have different images under one name."""

from __future__ import annotations

from odyssey.model.snapshot import Snapshot
from tests.unit.planning.test_placement import apply, having, images_of, notes, one, with_images
from tests.unit.planning.worlds import Json, network, platform, snapshot

OLD, NEW = "sha256:" + "a" * 64, "sha256:" + "b" * 64


def told(state: Snapshot, document: Json | None = None) -> list[str]:
    return [note for note in notes(document or one(count=1), state) if "odysseyctl image" in note]


def test_a_first_plan_tells_it_once_for_all_networks() -> None:
    document = platform({"app": network(1), "web": network(2)})
    (note,) = told(with_images(h1=NEW, h2=OLD), document)
    assert f"takes {OLD[:19]} of h2, not {NEW[:19]} of h1" in note and "image load" in note


def test_an_image_that_was_rebuilt_on_some_hosts_is_told_and_not_taken() -> None:
    state = having("demo:1", apply(one(count=1), with_images(h1=OLD)), h1=OLD, h2=NEW, h3=NEW)
    (note,) = told(state)
    assert f"takes {OLD[:19]} of h1, not {NEW[:19]} of h2, h3" in note
    assert images_of(apply(one(count=2), state)) == {("h1", OLD)}
    (note,) = told(state.folded({"image/demo:1": {"image": NEW}}))
    assert "loaded last" in note


def test_an_update_is_quiet_and_so_is_a_host_that_missed_it() -> None:
    state = having("demo:1", apply(one(count=1), with_images(h1=OLD)), h1=NEW, h2=NEW)
    assert not told(state)
    assert not told(having("demo:1", apply(one(count=1), state), h1=NEW, h2=NEW, h3=OLD))


def test_a_registry_can_settle_it_and_a_digest_needs_nobody() -> None:
    tag, digest = "example.org/a:1", f"example.org/a@{OLD}"
    assert f"image pull {tag}" in told(having(tag, snapshot(), h1=OLD, h2=NEW), one(image=tag))[0]
    assert not told(having(digest, snapshot(), h1=OLD, h2=NEW), one(image=digest))

# SPDX-License-Identifier: AGPL-3.0-or-later
"""What an imported platform needs to serve and to keep its data, though it would plan without."""

from __future__ import annotations

from odyssey.compose import Kind
from tests.unit.compose.support import made, networks


def told(text: str, kind: Kind, **files: str | bytes) -> str:
    """What the report says of one kind."""
    return "\n".join(note.text for note in made(text, **files).report.of(kind))


def test_a_database_among_bound_files_is_written_to() -> None:
    files: dict[str, str | bytes] = {"app__config": "x", "app__state": b"SQLite format 3\0"}
    text = "services: {a: {image: a, volumes: ['./app:/home/node/.app']}}"
    found = networks(text, **files)["a"]
    assert found["volumes"] == {"/home/node/.app": {}} and "files" not in found
    assert "files" in networks(text.replace(".app'", ".app:ro'"), **files)["a"]
    alone = "services: {a: {image: a, volumes: ['./app/state:/state']}}"
    assert "is a database" in told(alone, Kind.IMPOSSIBLE, **files)

# SPDX-License-Identifier: AGPL-3.0-or-later
"""From news fragments to a version and its chapter (https://keepachangelog.com). Values in, values out."""

from __future__ import annotations

import datetime
import re
import textwrap
from collections.abc import Mapping

from lab.shell import LabError
from release.history import VERSION

KINDS = ("security", "added", "changed", "removed", "fixed")
WIDTH = 120
Fragments = Mapping[str, str]
"""The text of each file of docs/changes, by its name."""


def by_kind(fragments: Fragments) -> dict[str, list[str]]:
    """The texts of each kind that has any. Raises LabError for a file that would be lost."""
    found: dict[str, list[str]] = {kind: [] for kind in KINDS}
    for name, text in sorted(fragments.items()):
        match = re.fullmatch(rf"[\w-]+\.({'|'.join(KINDS)})\.md", name)
        if match is None or not text.strip():
            raise LabError(f"docs/changes/{name} needs a text and the name NAME.KIND.md, KIND of {', '.join(KINDS)}")
        found[match[1]].append(" ".join(text.replace("](../", "](docs/").split()))  # links begin at the root now
    return {kind: texts for kind, texts in found.items() if texts}


def next_version(last: str, fragments: Fragments, wanted: str | None = None) -> str:
    """`wanted`, else the next patch for mere repairs and the next minor version for all else. Raises LabError."""
    if not (kinds := by_kind(fragments)):
        raise LabError(f"docs/changes has no fragment: nothing that a user can see has changed since {last}")
    major, minor, patch = before = _numbers(last)
    if wanted is None:
        return f"{major}.{minor}.{patch + 1}" if kinds.keys() <= {"fixed", "security"} else f"{major}.{minor + 1}.0"
    if not re.fullmatch(VERSION, wanted) or _numbers(wanted) <= before:
        raise LabError(f"the version {wanted!r} must be MAJOR.MINOR.PATCH, and above {last}")
    return wanted


def with_chapter(changelog: str, version: str, day: datetime.date, fragments: Fragments) -> str:
    """The changelog with a new chapter above all others."""
    parts = [f"## {version} ({day})"]
    for kind, texts in by_kind(fragments).items():
        parts += [f"### {kind.capitalize()}", "\n".join(map(_item, texts))]
    head, mark, older = changelog.partition("\n## ")
    return "\n\n".join([head.rstrip(), *parts]) + f"\n{mark}{older}"


def _item(text: str) -> str:
    return textwrap.fill(
        text, WIDTH, initial_indent="- ", subsequent_indent="  ", break_long_words=False, break_on_hyphens=False
    )


def _numbers(version: str) -> tuple[int, ...]:
    return tuple(map(int, version.split(".")))

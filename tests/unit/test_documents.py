# SPDX-License-Identifier: AGPL-3.0-or-later
"""What the documents name is there."""

from __future__ import annotations

import re
from pathlib import Path

import pytest

ROOT = Path(__file__).parents[2]
PAGES = sorted([*ROOT.glob("*.md"), *(ROOT / "docs").glob("*.md"), *(ROOT / "docs/decisions").glob("*.md")])
HOUSES = "schemas|rdmp|odyssey|controller|agents|names|web|lab|release|tests|examples|docs|systemd|\\.ci"
PLACE = re.compile(rf"`((?:{HOUSES})/(?:[\w./-]*/)?(?:[\w-]+\.[a-z]+)?)`")


@pytest.mark.parametrize("page", [page for page in PAGES if page.name != "CHANGELOG.md"], ids=lambda page: page.name)
def test_every_file_and_folder_that_a_document_names_exists(page: Path) -> None:
    named = set(PLACE.findall(page.read_text(encoding="utf-8")))
    assert [place for place in sorted(named) if not (ROOT / place).exists()] == []


def test_the_architecture_follows_a_call_and_an_event_by_file_name() -> None:
    text = (ROOT / "docs/architecture.md").read_text(encoding="utf-8")
    for heading in ("One addNode, file by file", "One event, file by file"):
        section = text.partition(f"## {heading}")[2].partition("\n## ")[0]
        assert len(set(PLACE.findall(section))) >= 8, heading

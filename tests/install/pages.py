# SPDX-License-Identifier: AGPL-3.0-or-later
"""What a page tells to type, and where."""

from __future__ import annotations

import re
from dataclasses import dataclass
from pathlib import Path

_BLOCK = re.compile(r"^## (.+?)$|^```(sh|console)\n(.*?)^```", re.MULTILINE | re.DOTALL)
_PLACE = re.compile(r"# on (\w+(?:, \w+)*)\n")
_ANSWER = re.compile(r"(.+?:)(?: (.*))?")


@dataclass(frozen=True, slots=True)
class Block:
    """Commands for each of some machines, in their order; a dialogue has its questions, each with its answer."""

    machines: tuple[str, ...]
    commands: str
    dialogue: tuple[tuple[str, str], ...] = ()

    @property
    def answers(self) -> str:
        return "".join(f"{answer}\n" for _, answer in self.dialogue)


def sections(page: Path) -> dict[str, list[Block]]:
    """The blocks below each heading that has any. Raises ValueError for one that does not say where to type it."""
    found: dict[str, list[Block]] = {}
    heading = ""
    for title, kind, text in _BLOCK.findall(page.read_text(encoding="utf-8")):
        if title:
            heading = title
            continue
        if (place := _PLACE.match(text)) is None:
            raise ValueError(f"{page.name}, {heading}: a block must begin with `# on MACHINE`")
        found.setdefault(heading, []).append(_block(tuple(place[1].split(", ")), kind, text[place.end() :]))
    return found


def _block(machines: tuple[str, ...], kind: str, text: str) -> Block:
    if kind == "sh":
        return Block(machines, text)
    command, *lines = text.splitlines()
    asked = (match for line in lines if (match := _ANSWER.fullmatch(line)))
    return Block(machines, f"{command.removeprefix('$ ')}\n", tuple((one[1], one[2] or "") for one in asked))

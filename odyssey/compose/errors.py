# SPDX-License-Identifier: AGPL-3.0-or-later
"""What is wrong with a compose file, and in which line."""

from __future__ import annotations

from collections.abc import Iterable
from dataclasses import dataclass


@dataclass(frozen=True, slots=True, order=True)
class Place:
    """A line of a file; `line` counts from 1, and is 0 where a file as a whole is meant."""

    file: str
    line: int = 0

    def __str__(self) -> str:
        return f"{self.file}:{self.line}" if self.line else self.file


class ComposeError(ValueError):
    """Compose files that cannot be read; `faults` has each line with what is wrong there."""

    def __init__(self, *faults: tuple[Place, str]) -> None:
        super().__init__("\n".join(f"{place}: {text}" for place, text in faults))
        self.faults = faults


def refuse(faults: Iterable[tuple[Place, str]]) -> None:
    """Raise ComposeError if there are faults."""
    if found := tuple(faults):
        raise ComposeError(*found)

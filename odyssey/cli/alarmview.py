# SPDX-License-Identifier: AGPL-3.0-or-later
"""The list of what is wrong now, as lines for people."""

from __future__ import annotations

import shutil
import textwrap
import time
from collections import Counter
from collections.abc import Iterator, Mapping, Sequence
from typing import Any

from odyssey.cli.output import Output
from odyssey.cli.text import clean, seconds

SEVERITIES = ("critical", "major", "minor")
"""Worst first."""
_COLOURS = {"critical": "red", "major": "yellow"}
FINDING_COLOURS = {"ok": "green", "warning": "yellow", "fault": "red"}
_INDENT = " " * 10


def show_alarms(out: Output, alarms: Sequence[Mapping[str, Any]]) -> None:
    """Print each alarm with its remedy, or one line if there is none."""
    if not alarms:
        out.line("Nothing is wrong.", "green")
        return
    counts = Counter(alarm["severity"] for alarm in alarms)
    out.line("Wrong now: " + ", ".join(f"{counts[one]} {one}" for one in SEVERITIES if counts[one]))
    for alarm in alarms:
        since = f" (for {seconds(max(0.0, time.time() - alarm['since']))})" if alarm.get("since") else ""
        out.lines(labelled(alarm["severity"], _COLOURS.get(alarm["severity"]), alarm["text"] + since, alarm["remedy"]))


def labelled(label: str, colour: str | None, text: str, remedy: str = "") -> Iterator[tuple[str, str | None]]:
    """The lines of a text behind its label, and of its remedy, as wide as the terminal; each with its colour."""
    width = shutil.get_terminal_size().columns
    for place, line in enumerate(_wrapped(text, width)):
        yield f"{'' if place else label:<{len(_INDENT)}}{line}", colour
    for line in _wrapped(f"-> {remedy}", width) if remedy else ():
        yield f"{_INDENT}{line}", None


def _wrapped(text: str, width: int) -> list[str]:
    """Commands and names stay whole: they are there to be copied."""
    return textwrap.wrap(clean(text), max(20, width - len(_INDENT)), break_long_words=False, break_on_hyphens=False)

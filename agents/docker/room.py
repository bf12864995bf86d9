# SPDX-License-Identifier: AGPL-3.0-or-later
"""Whether the engine can write: to its disk, and to /run, as it does for each start and each command. It blocks.

The engine does not tell where in /run it writes. The agent's own `run_dir` is on the same file system.
"""

from __future__ import annotations

import contextlib
from pathlib import Path
from typing import Any

from rdmp.checkup import room, unwritable


def why_no_start(root: Path, run_dir: Path | None) -> str | None:
    """Why no container can be started; None if there is room."""
    for folder in filter(None, (root, run_dir)):
        if how := unwritable(folder):
            return f"the file system of {folder} is {how}"
    return None


def room_facts(root: Path, run_dir: Path | None) -> dict[str, Any]:
    """The engine's `disk`, and `run_dir` as `full` if it is: /run is too small to be judged like a disk."""
    facts: dict[str, Any] = {}
    with contextlib.suppress(OSError):  # the agent's unit hides some folders, such as /home
        facts["disk"] = room(root)
    if run_dir is not None and unwritable(run_dir) == "full":
        facts["full"] = str(run_dir)
    return facts

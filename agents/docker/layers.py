# SPDX-License-Identifier: AGPL-3.0-or-later
"""Device nodes in the layers of an image.

A control group keeps a node from opening them, but not an account of the host that goes by /proc/PID/root. Docker has
no `nodev` for a container's root, and whoever sets it after a start comes too late. Those in /dev count too: a volume
can be filled from there.
"""

from __future__ import annotations

import asyncio
import logging
import os
import stat
from collections.abc import Mapping
from functools import lru_cache
from pathlib import Path
from typing import Any

from agents.driver import NodeFault
from agents.shared import SharedReads

_HARMLESS = {(0, 0), (1, 3), (1, 5), (1, 7), (1, 8), (1, 9), (5, 0), (5, 2)}
"""What marks a deleted file in an overlay; null, zero, full, random, urandom, tty and ptmx (devices.txt of Linux)."""
_CONSOLE = ("/dev/console", (5, 1))
"""debootstrap makes it, and Docker lays a plain file over it before anything reads the image."""
_LAYERS_KEPT = 4096

_log = logging.getLogger(__name__)


class Layers:
    """Looks once through each layer, where the engine tells its folder: only `overlay2` of the classic store does."""

    def __init__(self) -> None:
        self._reads = SharedReads()

    async def require_no_device(self, reference: str, image: Mapping[str, Any]) -> None:
        """Take an image as `inspect` shows it. Raises NodeFault, OSError."""
        told = (image.get("GraphDriver") or {}).get("Data") or {}
        layers = tuple(one for key in ("UpperDir", "LowerDir") for one in told.get(key, "").split(":") if one)

        def first() -> str | None:
            return next(filter(None, map(_device_in, layers)), None)

        if path := await self._reads.get(layers, lambda: asyncio.to_thread(first)):
            raise NodeFault(
                f"a layer of image {reference} has the device node {path[:200]!a}, which accounts of the host could"
                " open; build it on a newer base or as one layer without that, or give its network the capability MKNOD"
                ' ("Device nodes" in docs/security.md)'
            )


@lru_cache(_LAYERS_KEPT)  # a layer never changes, and the name of its folder is not used again
def _device_in(layer: str) -> str | None:
    if not os.path.isdir(store := Path(layer).parent.parent):
        _log.warning("%s is hidden from the agent: a layer is not searched for device nodes", store)
        return None
    folders = [layer]
    while folders:
        with os.scandir(folders.pop()) as entries:
            for entry in entries:  # a folder tells the kinds of its entries, so hardly any needs a stat(2)
                if entry.is_dir(follow_symlinks=False):
                    folders.append(entry.path)
                elif not (entry.is_symlink() or entry.is_file()):
                    path = entry.path.removeprefix(layer)
                    if _is_dangerous(path, entry.stat()):
                        return path
    return None


def _is_dangerous(path: str, found: os.stat_result) -> bool:
    if not stat.S_ISCHR(found.st_mode):
        return stat.S_ISBLK(found.st_mode)
    numbers = os.major(found.st_rdev), os.minor(found.st_rdev)
    return numbers not in _HARMLESS and (path, numbers) != _CONSOLE

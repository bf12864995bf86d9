# SPDX-License-Identifier: AGPL-3.0-or-later
"""Real device nodes in the folders of layers."""

from __future__ import annotations

import os
from contextlib import nullcontext
from pathlib import Path
from stat import S_IFBLK, S_IFCHR, S_IFIFO

import pytest

from agents.docker.layers import Layers
from agents.driver import NodeFault


@pytest.mark.parametrize(
    ("name", "kind", "device", "refused"),
    [
        ("null", S_IFCHR, os.makedev(1, 3), False),
        ("deleted", S_IFCHR, 0, False),
        ("initctl", S_IFIFO, 0, False),
        ("console", S_IFCHR, os.makedev(5, 1), False),
        ("other", S_IFCHR, os.makedev(5, 1), True),
        ("console", S_IFCHR, os.makedev(1, 1), True),
        ("null", S_IFBLK, os.makedev(1, 3), True),
    ],
)
async def test_only_harmless_devices_pass(tmp_path: Path, name: str, kind: int, device: int, refused: bool) -> None:
    for layer in "abc":
        (tmp_path / layer / "dev").mkdir(parents=True)
    (tmp_path / "a/link").symlink_to("/dev")
    os.mknod(tmp_path / "c/dev" / name, kind, device)
    image = {"GraphDriver": {"Data": {"UpperDir": f"{tmp_path}/a", "LowerDir": f"{tmp_path}/b:{tmp_path}/c"}}}
    with pytest.raises(NodeFault, match=f"'/dev/{name}'") if refused else nullcontext():
        await Layers().require_no_device("web:1", image)

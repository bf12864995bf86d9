# SPDX-License-Identifier: AGPL-3.0-or-later
"""The files of machines: a folder for each, and one copy of each image that some disk is an overlay of.

Everything raises MachineError or OSError. libvirt gives the files to QEMU's user while a machine runs, so that user
may pass through the folders; they stay ours, and so we can always remove and replace what is in them.
"""

from __future__ import annotations

import asyncio
import json
import os
import re
import shutil
import struct
from collections.abc import Mapping
from pathlib import Path
from typing import Any

from agents.libvirt.domain import CONSOLE, DISK, JOIN, Identity, Spec
from agents.libvirt.programs import MachineError, run
from agents.libvirt.settings import Libvirt
from agents.namespace import in_thread
from rdmp.files import write_together

BASE = "base"  # in a machine's folder: a link to the copy that it needs
CONSOLE_BYTES, CONSOLE_LINES, LINE_LENGTH = 16 * 1024, 12, 400  # that are read, and told
_HEADER = struct.Struct(">4sIQ8xQ40xQ")  # QEMU's docs/interop/qcow2.txt: magic, version, backing file, size, features
_EXTERNAL_DATA = 1 << 2
_ESCAPES = re.compile(r"\x1b\[[0-9;?]*[A-Za-z]|[\x00-\x09\x0b-\x1f\x7f-\x9f]")


def unfit(header: bytes, disk_gib: int) -> str | None:
    """Tell why an image that begins so cannot be used. One that names other files would show them to the machine."""
    magic, version, backing, size, features = _HEADER.unpack_from(header.ljust(_HEADER.size, b"\0"))
    if magic != b"QFI\xfb":
        return "is no qcow2 file; `make host-image` builds one"
    if backing or (version >= 3 and features & _EXTERNAL_DATA):
        return "needs another file; make one of both: qemu-img convert -O qcow2"
    if size > disk_gib << 30:
        return f"holds a disk of {size / (1 << 30):.1f} GiB; give the pool a larger diskGiB than {disk_gib}"
    return None


def last_lines(console: bytes) -> list[str]:
    """The end of what a machine has printed, without repeats and without anything that a terminal would obey."""
    lines = (line.strip() for line in _ESCAPES.sub("", console.decode(errors="replace")).splitlines())
    return [line[:LINE_LENGTH] for line in dict.fromkeys(lines) if line][-CONSOLE_LINES:]


class Disks:
    """The folder of disks, as far as it is one cluster's."""

    def __init__(self, settings: Libvirt, cluster: str) -> None:
        self._settings = settings
        self._copies = settings.disks / f"images-{cluster}"
        self._copying = asyncio.Lock()

    def folder(self, who: Identity) -> Path:
        """Where the files of a machine are."""
        return self._settings.disks / who.domain

    def check(self, spec: Spec) -> None:
        """See that the image can be used, and that a disk could grow to its size."""
        require_fit(spec.image, spec.image, spec.disk_gib)
        missing = [one for one in (self._copies, *self._copies.parents) if not one.exists()]
        for folder in reversed(missing):
            _make_folder(folder)
        if (free := shutil.disk_usage(self._copies).free) < (spec.disk_gib << 30) + spec.image.stat().st_size:
            raise MachineError(
                f"only {free >> 20} MiB are free in {self._settings.disks}, too few for a disk of {spec.disk_gib} GiB"
                " and its image; make room, or name other disks in [libvirt]"
            )

    async def make(self, who: Identity, spec: Spec) -> None:
        """Make the folder of a machine, with a new disk."""
        folder = self.folder(who)
        async with self._copying:
            copy = await self._copy(spec)
            _make_folder(folder)
            (folder / BASE).symlink_to(copy)
        (folder / DISK).touch(0o600)
        overlay = ("-f", "qcow2", "-F", "qcow2", "-b", str(copy), str(folder / DISK), f"{spec.disk_gib}G")
        await run("qemu-img", "create", "-q", *overlay, timeout=self._settings.call_timeout)

    async def give(self, who: Identity, credential: Mapping[str, Any]) -> None:
        """Write what the machine is handed at its next start."""
        await in_thread(write_together, self.folder(who), {JOIN: (json.dumps(credential).encode(), 0o600)})

    async def remove(self, who: Identity) -> None:
        """Remove the folder of a machine, and the copies that nobody needs any more."""
        if self.folder(who).exists():
            await in_thread(shutil.rmtree, self.folder(who))
        async with self._copying:
            needed = {link.resolve() for link in self._settings.disks.glob(f"*/{BASE}")}
            for copy in self._copies.glob("*"):
                if copy.resolve() not in needed:
                    await in_thread(copy.unlink)

    def console(self, who: Identity) -> str:
        """The end of a sentence about a machine that failed."""
        try:
            with (self.folder(who) / CONSOLE).open("rb") as log:
                log.seek(max(0, log.seek(0, os.SEEK_END) - CONSOLE_BYTES))
                lines = last_lines(log.read(CONSOLE_BYTES))
        except OSError as error:
            return f"its console cannot be read: {error}"
        return "\n  ".join(["the end of its console:", *lines]) if lines else "its console is empty"

    async def _copy(self, spec: Spec) -> Path:
        """Whoever overwrites the image later must not change the disks of machines."""
        version = _version(spec.image)
        copy, draft = self._copies / f"{version}.qcow2", self._copies / "draft.qcow2"
        if not copy.exists():
            draft.unlink(missing_ok=True)
            draft.touch(0o600)
            await run("cp", "--reflink=auto", str(spec.image), str(draft), timeout=self._settings.copy_timeout)
            if _version(spec.image) != version:
                raise MachineError(f"the image {spec.image} changed while it was read; repeat when it is complete")
            require_fit(draft, spec.image, spec.disk_gib)
            try:
                words = "qemu-img", "check", "-q", "-f", "qcow2", str(draft)
                await run(*words, timeout=self._settings.copy_timeout, called="qemu-img check")
            except MachineError as error:
                raise MachineError(
                    f"the image {spec.image} has not passed its check; if it is damaged, or cut short, copy it again "
                    f"({str(error)[:LINE_LENGTH]})"
                ) from error
            await in_thread(_settle, draft, copy)
        return copy


def require_fit(file: Path, image: Path, disk_gib: int) -> None:
    """See that `file`, which is `image` or a copy of it, can be used."""
    if not file.is_file():
        raise MachineError(f"there is no image {image}; copy there what `make host-image` builds")
    with file.open("rb") as opened:
        if why := unfit(opened.read(_HEADER.size), disk_gib):
            raise MachineError(f"the image {image} {why}")


def _version(image: Path) -> str:
    found = image.stat()
    return f"{found.st_dev:x}-{found.st_ino:x}-{found.st_size:x}-{found.st_ctime_ns:x}"


def _settle(draft: Path, copy: Path) -> None:
    """On the disk before anything depends on it: the hypervisor may lose its power."""
    with draft.open("rb") as file:
        os.fsync(file.fileno())
    draft.chmod(0o400)
    draft.rename(copy)


def _make_folder(folder: Path) -> None:
    folder.mkdir(exist_ok=True)
    folder.chmod(0o711)

# SPDX-License-Identifier: AGPL-3.0-or-later
"""Keeps the mode of a tmpfs, and tells what lies in one.

The runc of Debian 12 gives a tmpfs the mode of the folder below it, whatever was asked for. Where there is no folder it
makes one of 0755, which counts from the second start on (docker/for-linux 138). So that folder gets the mode.
Docker 29.7 ignores that outside volumes; a runc of its age does not need it.
"""

from __future__ import annotations

import logging
import posixpath
import tarfile
from collections.abc import Mapping
from pathlib import PurePosixPath
from typing import Any

from agents.docker.containers import Container, tmpfs_mode
from agents.docker.engine import DockerEngine, DockerError
from agents.docker.wire import stat_of

_OF_THE_KERNEL = ("/dev", "/proc", "/sys")
"""Mounts that every container has, and of which the engine does not tell."""

_log = logging.getLogger(__name__)


async def set_modes(engine: DockerEngine, container: str, tmpfs: Mapping[str, Any]) -> dict[str, Any]:
    """Return those of `tmpfs` that have no folder yet. Raises DockerError.

    A folder that a volume has is data, and stays; one that it lacks is made.
    """
    if not tmpfs or (document := await engine.inspect(container)) is None:
        return {}
    found, missing = Container.parse(document), {}
    for path, said in tmpfs.items():
        try:
            there, in_a_volume = await _nearest(engine, found, PurePosixPath(path))
            if not in_a_volume:
                # At the path itself, which the engine allows in a read-only container too. It would skip the name ".".
                await _unpack(engine, found, path, {"/": tmpfs_mode(said)})
            elif (new := PurePosixPath(path).relative_to(there)).parts:
                above = dict.fromkeys(map(str, reversed(new.parents[:-1])), 0o755)
                await _unpack(engine, found, str(there), {**above, str(new): tmpfs_mode(said)})
        except DockerError as error:
            if error.unreachable:
                raise
            if error.missing:
                missing[path] = said
            else:  # no reason to keep the node down: another runc does not need it
                _log.warning("%s", error)
    return missing


async def hiding(engine: DockerEngine, container: str, path: str) -> PurePosixPath | None:
    """The mount in memory in which a path lies. Raises DockerError.

    The engine copies to and from the folder below such a one, which no program sees (moby 22020).
    """
    if (document := await engine.inspect(container)) is None:
        return None
    found, mounts = Container.parse(document), document.get("Mounts") or ()
    tmpfs = [await _leads_to(engine, found, one["Destination"]) for one in mounts if one["Type"] == "tmpfs"]
    real = await _leads_to(engine, found, path) if tmpfs else PurePosixPath(posixpath.normpath(path))
    deepest = max(filter(real.is_relative_to, [*tmpfs, *map(PurePosixPath, _OF_THE_KERNEL)]), default=None)
    if deepest is None:
        return None
    others = [await _leads_to(engine, found, one["Destination"]) for one in mounts if one["Type"] != "tmpfs"]
    return None if any(real.is_relative_to(one) and one.is_relative_to(deepest) for one in others) else deepest


async def _leads_to(engine: DockerEngine, container: Container, path: str) -> PurePosixPath:
    """The path without links, as far as it exists."""
    found, what = PurePosixPath("/"), f"look at {path} in container {container.name}"
    rest = list(PurePosixPath(posixpath.normpath(path)).parts[1:])
    try:
        while rest:
            found /= rest.pop(0)
            found /= (await stat_of(engine, what, container.id, str(found)))["linkTarget"]
    except DockerError as error:
        if not error.missing:
            raise
    return found.joinpath(*rest)


async def _nearest(engine: DockerEngine, container: Container, path: PurePosixPath) -> tuple[PurePosixPath, bool]:
    """As much of a path as exists, and whether that lies in a volume."""
    try:
        return path, await _in_a_volume(engine, container, str(path))
    except DockerError as error:
        if not error.missing or path == path.parent:
            raise
        return await _nearest(engine, container, path.parent)


async def _in_a_volume(engine: DockerEngine, container: Container, path: str) -> bool:
    if not container.volumes:
        return False
    folder, *volumes = [await _resolved(engine, container, one) for one in (path, *container.volumes)]
    return any(map(folder.is_relative_to, volumes))


async def _resolved(engine: DockerEngine, container: Container, path: str) -> PurePosixPath:
    """The path without links, such as /var/run; the engine tells only of one that comes last."""
    found, what = PurePosixPath("/"), f"look at {path} in container {container.name}"
    for name in PurePosixPath(path).parts[1:]:
        found /= (await stat_of(engine, what, container.id, str(found / name)))["linkTarget"] or name
    return found


async def _unpack(engine: DockerEngine, container: Container, path: str, modes: Mapping[str, int]) -> None:
    archive = b""
    for name, mode in modes.items():
        folder = tarfile.TarInfo(name)
        folder.type, folder.mode = tarfile.DIRTYPE, mode
        archive += folder.tobuf()
    archive += bytes(tarfile.RECORDSIZE)
    what = f"set the mode of {path} in container {container.name}"
    await engine.run(what, lambda client: client.put_archive(container.id, path, archive))

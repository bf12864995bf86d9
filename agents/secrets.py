# SPDX-License-Identifier: AGPL-3.0-or-later
"""Secrets of nodes: copied from the agent's own folders to a tmpfs, from where containers get them as read-only files.

A secret belongs to one platform and lies in the folder of that name, so no node of another platform can name it. Either
`odysseyctl secret set` gave it to this host (`agents.vault`), or somebody wrote the file. A value is never in a label,
a log line or an error, and in an environment only where a platform asks for that: then `docker inspect` shows it.
"""

from __future__ import annotations

import contextlib
import ctypes
import logging
import os
import shutil
import stat
import threading
from collections.abc import Mapping
from pathlib import Path
from typing import Any

from agents.files import write_once
from agents.spec import NodeSpec
from agents.vault import SecretError, Vault

SIZE_LIMIT = 64 * 1024  # bytes of one secret
TMPFS_SIZE = "16m"  # of all secrets of a host together
CLUSTER = "_cluster"
"""Stands for the platform of a secret that belongs to the cluster: no platform can be called so."""
_MS_NOSUID, _MS_NODEV, _MS_NOEXEC = 2, 4, 8  # sys/mount.h
_libc = ctypes.CDLL(None, use_errno=True)

_log = logging.getLogger(__name__)


class Secrets:
    """Copies secrets from `vault` or `source` (`<platform>/<name>`, mode 0600) to `target`, which becomes a tmpfs."""

    def __init__(self, source: Path, target: Path, vault: Vault) -> None:
        self._source = source
        self._target = target
        self._vault = vault
        self._placing = threading.Lock()

    def open(self) -> None:
        """Make sure that the target is in memory; mounts a tmpfs there if it is not. Raises SecretError."""
        self._tell_strays()
        self._target.mkdir(mode=0o700, parents=True, exist_ok=True)
        if filesystem(self._target, Path("/proc/self/mountinfo").read_text(encoding="utf-8")) == "tmpfs":
            return
        # noswap (Linux 6.4) keeps secrets off the swap device; older kernels do not know it.
        for options in (f"size={TMPFS_SIZE},mode=0700,noswap", f"size={TMPFS_SIZE},mode=0700"):
            flags = _MS_NOSUID | _MS_NODEV | _MS_NOEXEC
            if _libc.mount(b"odyssey-secrets", os.fsencode(self._target), b"tmpfs", flags, options.encode()) == 0:
                return
        number = ctypes.get_errno()
        raise SecretError(
            f"cannot mount a tmpfs on {self._target}: {os.strerror(number)}; secrets must not touch a disk,"
            " so set run_dir to a folder on a tmpfs, such as /run/odyssey"
        )

    def _tell_strays(self) -> None:
        """Tell the host's operator, and nobody else, of files that belong to no platform."""
        strays = sorted(path.name for path in self._source.glob("*") if not path.is_dir())
        if strays:
            _log.warning(
                "%s: %s: no node gets these, because a secret belongs to a platform; move each to %s/PLATFORM/NAME",
                self._source, ", ".join(strays), self._source,
            )  # fmt: skip

    def reason(self, platform: str, name: str, version: str | None = None) -> str | None:
        """Tell why no node can have a secret; None if one can."""
        try:
            self._value(platform, name, version)
        except SecretError as error:
            return str(error)
        return None

    def reasons(self, spec: NodeSpec) -> tuple[str, ...]:
        """Tell for each secret of a node why it cannot be read."""
        versions = spec.secret_versions
        names = dict.fromkeys((*spec.secrets, *spec.secret_variables.values()))
        return tuple(filter(None, (self.reason(spec.platform, name, versions.get(name)) for name in names)))

    def variables(self, spec: NodeSpec) -> dict[str, str]:
        """Return the environment variables of a node whose values are secrets. Raises SecretError.

        A line end that an editor left does not count, as with `$(cat FILE)`.
        """
        found = {}
        for variable, name in spec.secret_variables.items():
            try:
                found[variable] = self._value(spec.platform, name, spec.secret_versions.get(name)).decode().rstrip("\n")
            except UnicodeDecodeError as error:
                raise SecretError(f"secret {name}: it is no text, which variable {variable} needs") from error
            if "\0" in found[variable]:
                raise SecretError(f"secret {name}: it has a NUL, which variable {variable} cannot have")
        return found

    def of_cluster(self, name: str) -> bytes:
        """The newest value of a secret of the cluster, which the agent itself needs. Raises SecretError, OSError."""
        versions = self._vault.versions().get(f"{CLUSTER}/{name}", ())
        newest = max(versions, key=lambda version: int(version.partition("-")[0]), default=None)
        return self._value(CLUSTER, name, newest)

    def place(self, spec: NodeSpec) -> dict[str, Path]:
        """Copy the secrets of a node; returns the copies by their path in the container. Raises SecretError, OSError.

        A copy that is right already stays as it is, because containers hold it bound.
        """
        folder, versions = self._target / spec.node, spec.secret_versions
        values = {folder / name: self._value(spec.platform, name, versions.get(name)) for name in spec.secrets}
        if values:
            with self._placing:
                self._require_room(spec.platform, values)
                folder.mkdir(mode=0o700, exist_ok=True)
                (folder / f".{spec.platform}").touch()  # whose they are: the name of a node does not tell
                for path, value in values.items():
                    _copy(path, value, spec.container.get("secretFiles", {}).get(path.name, {}))
        return {inside: folder / name for name, inside in spec.secrets.items()}

    def _require_room(self, platform: str, values: Mapping[Path, bytes]) -> None:
        """No platform takes more than it leaves free: else one could keep the nodes of all others from starting."""
        disk = os.statvfs(self._target)

        def blocks(size: int) -> int:
            return -(-size // disk.f_frsize)

        if not (new := sum(blocks(len(value)) for path, value in values.items() if not path.exists())):
            return
        taken = new
        for mark in self._target.glob(f"*/.{platform}"):
            with contextlib.suppress(FileNotFoundError):  # its node is removed in this moment
                taken += sum(blocks(path.stat().st_size) for path in mark.parent.iterdir())
        if taken > disk.f_bavail - new:
            raise SecretError(
                f"the secrets of platform {platform} would take {taken * disk.f_frsize // 1024} KiB in {self._target},"
                " more than stays free for others: each node has a copy, so give nodes fewer or smaller ones"
            )

    def remove(self, node: str) -> None:
        """Forget the copies of a node."""
        folder = self._target / node
        if folder.exists():
            shutil.rmtree(folder)

    def _value(self, platform: str, name: str, version: str | None) -> bytes:
        """A version that was set; without one it is the file that somebody wrote."""
        return self._read(platform, name) if version is None else self._vault.value(f"{platform}/{name}", version)

    def _read(self, platform: str, name: str) -> bytes:
        path = self._source / platform / name
        try:
            # Not following links, neither to another platform's folder nor out of its own, and not waiting for the
            # writer of a pipe.
            folder = os.open(path.parent, os.O_PATH | os.O_DIRECTORY | os.O_NOFOLLOW | os.O_CLOEXEC)
            try:
                descriptor = os.open(name, os.O_RDONLY | os.O_NOFOLLOW | os.O_NONBLOCK | os.O_CLOEXEC, dir_fd=folder)
            finally:
                os.close(folder)
        except FileNotFoundError as error:
            raise SecretError(
                f"secret {name}: nobody has set it, and {path} is missing;"
                f" set it with: odysseyctl secret set {platform}/{name}"
            ) from error
        except OSError as error:
            raise SecretError(f"secret {name}: cannot open {path}: {error.strerror}") from error
        try:
            if reason := _unfit(os.fstat(descriptor)):
                raise SecretError(f"secret {name}: {path} {reason.format(path=path)}")
            value = os.read(descriptor, SIZE_LIMIT + 1)
        finally:
            os.close(descriptor)
        if len(value) > SIZE_LIMIT:
            raise SecretError(f"secret {name}: {path} is larger than {SIZE_LIMIT} bytes")
        return value


def _copy(path: Path, value: bytes, said: Mapping[str, Any]) -> None:
    """Write a value with the mode and owner that are `said` of it."""
    # The folder is closed to all on the host; in the container its user is not known here.
    mode = int(said.get("mode", "0444"), 8)
    owner = int(said.get("uid", os.geteuid())), int(said.get("gid", os.getegid()))
    if path.exists() and stat.S_IMODE(path.stat().st_mode) != mode:
        path.unlink()  # without CAP_FOWNER the mode of another's file cannot be changed
    write_once(path, value, mode)
    found = path.stat()
    if (found.st_uid, found.st_gid) != owner:
        try:
            os.chown(path, *owner)
        except PermissionError as error:
            raise SecretError(
                f"secret {path.name}: the agent may not give it to {owner[0]}:{owner[1]};"
                " its unit has to allow CAP_CHOWN and @chown, as that of the package does"
            ) from error


def _unfit(status: os.stat_result) -> str | None:
    """Tell why a file cannot hold a secret."""
    if not stat.S_ISREG(status.st_mode):
        return "is not a regular file"
    if stat.S_IMODE(status.st_mode) & 0o077:
        return f"has mode {stat.S_IMODE(status.st_mode):04o}; run: chmod 0600 {{path}}"
    if status.st_uid != os.geteuid():
        return f"belongs to another user; run: chown {os.geteuid()} {{path}}"
    return None


def filesystem(path: Path, mountinfo: str) -> str:
    """Return the type of the filesystem of `path`; `mountinfo` is /proc/self/mountinfo (proc_pid_mountinfo(5))."""
    best, kind = -1, ""
    real = path.resolve()
    for line in mountinfo.splitlines():
        before, _, after = line.partition(" - ")
        point = before.split(" ")[4].replace("\\040", " ")
        # Of mounts on one point the last one lies on top.
        if real.is_relative_to(point) and len(point) >= best:
            best, kind = len(point), after.split(" ")[0]
    return kind

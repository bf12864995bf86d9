# SPDX-License-Identifier: AGPL-3.0-or-later
"""What every daemon needs of the operating system: its configuration, a stop signal, one folder, a log, systemd."""

from __future__ import annotations

import asyncio
import contextlib
import fcntl
import logging
import os
import signal
import socket
import tomllib
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Any

from rdmp.printable import harmless
from rdmp.texts import decoded

BEAT_SECONDS = 1.0
"""Between two signs of life. `odysseyctl doctor` looks at the last one, long before the unit's watchdog does."""
STATUS_SECONDS = 0.5
CONNECTED = "Connected to "
"""Begins the status of a participant that an orchestrator has let in."""


class FolderHeldError(Exception):
    """Another process works on the folder."""


def read_toml(path: Path) -> dict[str, dict[str, Any]]:
    """Return the tables of a configuration file; raises OSError, or ValueError that says what is wrong and where."""
    document = tomllib.loads(decoded(path.read_bytes()))
    for key, value in document.items():
        if not isinstance(value, dict):
            raise ValueError(f"{key} must be a table, or stand below the [table] that it belongs to")
    return document


def stop_signal() -> asyncio.Event:
    """Return an event that SIGTERM or SIGINT sets; to be called in the event loop."""
    stop = asyncio.Event()
    for number in (signal.SIGTERM, signal.SIGINT):
        asyncio.get_running_loop().add_signal_handler(number, stop.set)
    return stop


@contextlib.contextmanager
def only_one(folder: Path, what: str) -> Iterator[None]:
    """Hold a state folder: two processes with one journal would undo each other's work.  Raises FolderHeldError.

    ``what`` names the daemon for the error, for example ``agent``.
    """
    folder.mkdir(mode=0o700, parents=True, exist_ok=True)
    descriptor = os.open(folder / "lock", os.O_RDWR | os.O_CREAT | os.O_CLOEXEC, 0o600)
    try:
        try:
            fcntl.flock(descriptor, fcntl.LOCK_EX | fcntl.LOCK_NB)
        except BlockingIOError as error:
            raise FolderHeldError(f"another {what} holds {folder}; stop it first") from error
        yield
    finally:
        os.close(descriptor)


def notify(state: str) -> None:
    """Tell the service manager, for example ``READY=1`` (sd_notify(3)); nothing where there is none."""
    address = os.environ.get("NOTIFY_SOCKET")
    if not address:
        return
    if address.startswith("@"):
        address = "\0" + address[1:]
    with socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM | socket.SOCK_CLOEXEC) as sender:
        sender.connect(address)
        sender.sendall(state.encode())


async def beat() -> None:
    """Show the service manager's watchdog that the event loop turns, for ever; nothing where none is watching."""
    while "WATCHDOG_USEC" in os.environ:
        with contextlib.suppress(OSError):  # no descriptor at the moment: the next one counts
            notify("WATCHDOG=1")
        await asyncio.sleep(BEAT_SECONDS)


async def keep_telling(status: Callable[[], str]) -> None:
    """Keep the line that `systemctl status` shows as ``status`` gives it, for ever."""
    told = ""
    while True:
        with contextlib.suppress(OSError):
            if (now := " ".join(harmless(status()).split())) != told:
                notify(f"STATUS={now}")
                told = now
        await asyncio.sleep(STATUS_SECONDS)


class _Formatter(logging.Formatter):
    """Records whose text may come from anybody: further lines of one are indented, so that none passes for a record."""

    def format(self, record: logging.LogRecord) -> str:
        return harmless(super().format(record)).replace("\n", "\n    ")


def log_to_stderr(level: str) -> None:
    """Have this process log to its standard error, from `level` on."""
    handler = logging.StreamHandler()
    handler.setFormatter(_Formatter("%(asctime)s %(levelname)s %(name)s: %(message)s"))
    logging.basicConfig(level=level, handlers=[handler])

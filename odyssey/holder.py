# SPDX-License-Identifier: AGPL-3.0-or-later
"""Who this orchestrator is to the others: its addresses, and what tells it from one that is configured alike."""

from __future__ import annotations

import contextlib
import hashlib
import socket
import uuid

from odyssey.config import Config
from odyssey.state.store import Holder

_EVERYWHERE = ("0.0.0.0", "::")


def holder(config: Config) -> Holder:
    """This orchestrator, which must hold the lock of `state_dir`. Raises OSError."""
    listen = config.advertise or config.tls_listen
    return Holder(config.name, _address(listen, socket.gethostname()) if listen else "", _instance(config))


def enrol_address(config: Config) -> str:
    """Where newcomers reach this orchestrator; empty if they cannot, or if that is not known."""
    if config.enrol_listen is None or config.ca_dir is None:
        return ""
    return _address(config.enrol_listen, config.advertise[0] if config.advertise else "")


def _address(listen: tuple[str, int], known: str) -> str:
    host = known if listen[0] in _EVERYWHERE else listen[0]
    return host and (f"[{host}]:{listen[1]}" if ":" in host else f"{host}:{listen[1]}")


def _instance(config: Config) -> str:
    """Equal only for processes that exclude each other by the lock, so that a restart need not wait for the lease.

    A copy of the folder has another inode. A clone of the machine has another mark, which lies beside the socket, in
    /run: the unit hides the kernel's boot id (ProcSubset=pid).
    """
    path, mark = config.socket.with_suffix(".instance"), uuid.uuid4().hex.encode()
    with contextlib.suppress(OSError):  # without a mark the next start only takes a lease longer
        if not path.exists() or not path.stat().st_size:
            path.write_bytes(mark)
        mark = path.read_bytes()
    folder = config.state_dir.stat()
    return hashlib.sha256(mark + f"{folder.st_dev} {folder.st_ino} {socket.gethostname()}".encode()).hexdigest()[:16]

# SPDX-License-Identifier: AGPL-3.0-or-later
"""The table [libvirt] of agent.toml; docs/configuration.md explains it."""

from __future__ import annotations

from dataclasses import dataclass
from pathlib import Path
from typing import Annotated

from rdmp.settings import Rule

_TYPE = Rule("kvm or qemu", (str,), lambda text: text in ("kvm", "qemu"), str)


@dataclass(frozen=True, slots=True)
class Libvirt:
    """With a `bridge` the host is a hypervisor; times are in seconds."""

    bridge: str | None = None
    uri: str = "qemu:///system"
    type: Annotated[str, _TYPE] = "kvm"
    disks: Path = Path("/var/lib/libvirt/images/odyssey")
    stop_grace: float = 60.0
    call_timeout: float = 60.0
    copy_timeout: float = 240.0

# SPDX-License-Identifier: AGPL-3.0-or-later
"""Whether a hypervisor has what machines need."""

from __future__ import annotations

import asyncio
import os
import shutil
from collections.abc import Awaitable, Mapping
from pathlib import Path
from typing import Any

from agents.libvirt import taps
from agents.libvirt.disks import require_fit
from agents.libvirt.programs import MachineError
from agents.libvirt.settings import Libvirt
from agents.libvirt.virsh import Virsh
from agents.network import NetworkError, kernel_refuses
from rdmp.checkup import Finding, of_disk

ANSWER_SECONDS = 3.0
"""How long libvirtd may take: who asks waits five."""
_MACVTAP = f"link add p0 type veth peer name p1\nlink add link p0 index {taps.FIRST_INDEX - 1} type macvtap\n"
_INSTALL = "apt-get install --no-install-recommends libvirt-daemon-system libvirt-clients qemu-system-x86 qemu-utils"


async def look(settings: Libvirt) -> list[Finding]:
    """The findings; none on a host that is no hypervisor."""
    if settings.bridge is None:
        return []
    return [*await asyncio.gather(_of_libvirt(settings), _of_network(settings.bridge)), _of_folder(settings)]


async def beside(
    of_nodes: Awaitable[Mapping[str, Any]], settings: Libvirt | None, images: Mapping[str, int]
) -> Mapping[str, Any]:
    """The answer to `checkup`, with these findings too; `images` are those of pools, with the GiB of their disks."""
    if settings is not None:
        answer, found = await asyncio.gather(of_nodes, look(settings))
    else:
        answer = await of_nodes
        remedy = "name its bridge in the table [libvirt] of agent.toml (docs/hypervisors.md)"
        found = [Finding("fault", "libvirt", "the inventory gives it machines, and it is no hypervisor", remedy)]
    found += [_of_image(Path(image), gib) for image, gib in sorted(images.items())]
    return {**answer, "findings": [*answer["findings"], *(one.to_json() for one in found)]}


def _of_image(image: Path, disk_gib: int) -> Finding:
    try:
        require_fit(image, image, disk_gib)
    except (MachineError, OSError) as error:
        text, _, remedy = str(error).partition("; ")
        return Finding("fault", "host image", text, remedy or "copy there what `make host-image` builds")
    return Finding("ok", "host image", f"{image} can be used")


async def _of_libvirt(settings: Libvirt) -> Finding:
    if missing := [program for program in ("virsh", "qemu-img") if shutil.which(program) is None]:
        return Finding("fault", "libvirt", f"a hypervisor needs {' and '.join(missing)}", _INSTALL)
    try:
        offered = await Virsh(settings)("capabilities", timeout=ANSWER_SECONDS)
    except MachineError as error:
        return Finding("fault", "libvirt", str(error), f"systemctl restart libvirtd; if it is missing: {_INSTALL}")
    if f"<domain type='{settings.type}'" not in offered:
        remedy = 'apt-get install qemu-system-x86; switch virtualization on in the firmware, or set type = "qemu"'
        return Finding("fault", "libvirt", f"libvirt offers no machines of the type {settings.type}", remedy)
    return Finding("ok", "libvirt", f"libvirt answers, and offers machines of the type {settings.type}")


async def _of_network(bridge: str) -> Finding:
    try:
        (nics, _), why = await taps.look(), await kernel_refuses(_MACVTAP)
    except (MachineError, NetworkError) as error:
        return Finding("fault", "bridge", str(error), "apt-get install --reinstall iproute2 util-linux")
    if why is not None:
        return Finding("fault", "macvtap", f"the kernel makes no macvtap interface: {why}", "modprobe macvtap")
    if bridge not in nics or nics[bridge].kind != "bridge" or not nics[bridge].up:
        remedy = "put the NIC of the management network into one of that name (docs/hypervisors.md)"
        return Finding("fault", "bridge", f"no bridge {bridge} is up", remedy)
    return Finding("ok", "bridge", f"machines hang on the bridge {bridge}, and on macvtap interfaces")


def _of_folder(settings: Libvirt) -> Finding:
    nearest = next(one for one in (settings.disks, *settings.disks.parents) if os.path.exists(one))
    if not os.access(nearest, os.W_OK):
        remedy = f"make {settings.disks}, name it as ReadWritePaths= in `systemctl edit odyssey-agent`, restart it"
        return Finding("fault", "disks of machines", f"the agent cannot write in {nearest}", remedy)
    return of_disk(settings.disks, "disks of machines")

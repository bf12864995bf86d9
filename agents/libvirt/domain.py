# SPDX-License-Identifier: AGPL-3.0-or-later
"""What a machine is called, and how libvirt is told of it (libvirt.org/formatdomain.html). Pure."""

from __future__ import annotations

import hashlib
import uuid
from collections.abc import Mapping
from dataclasses import dataclass
from pathlib import Path
from typing import Any
from xml.etree import ElementTree
from xml.sax.saxutils import quoteattr

from agents.libvirt.guest import CREDENTIAL
from agents.libvirt.settings import Libvirt

MARK = "https://schemas.odyssey.invalid/machine"
MANAGEMENT_SLOT, DISK_SLOT, FIRST_NIC_SLOT = 0x03, 0x04, 0x10  # of PCI; the host image names its cards by them
DISK, CONSOLE, JOIN = "disk.qcow2", "console.log", "join.json"  # in a machine's folder


@dataclass(frozen=True, slots=True)
class Spec:
    """What odysseyd asks for; `nics` are the hypervisor's."""

    image: Path
    cpus: int
    memory_mib: int
    disk_gib: int
    nics: tuple[str, ...]
    fabric_mac: str
    mtu: int

    @classmethod
    def parse(cls, given: Mapping[str, Any]) -> Spec:
        """Read a document that was checked against its schema."""
        cpus, memory, disk = (int(given[key]) for key in ("cpus", "memoryMiB", "diskGiB"))
        return cls(Path(given["image"]), cpus, memory, disk, tuple(given["nics"]), given["fabricMac"], given["mtu"])


@dataclass(frozen=True, slots=True)
class Identity:
    """One machine, made by the transaction `tx`. Only the UUID depends on that."""

    cluster: str
    name: str
    tx: str

    @property
    def domain(self) -> str:
        """Its name in libvirt, and that of its folder."""
        return f"odyssey-{self.cluster}-{self.name}"

    @property
    def uuid(self) -> str:
        """By which libvirt is asked: no domain that somebody else made has it."""
        return str(uuid.uuid5(uuid.NAMESPACE_URL, f"{MARK}/{self.cluster}/{self.name}/{self.tx}"))

    @property
    def taps(self) -> str:
        """What the names of its macvtaps begin with; an interface's name has at most 15 characters."""
        return f"odm{self._digest('taps').hex()[:10]}-"

    def tap(self, number: int) -> str:
        """The macvtap behind its card `nic<number>`."""
        return f"{self.taps}{number}"

    def mac(self, number: int | None) -> str:
        """Of that card, or of the one for management: locally administered, and no node's (02:...)."""
        return "52:" + self._digest(f"mac/{number}")[:5].hex(":")

    def _digest(self, purpose: str) -> bytes:
        return hashlib.sha256(f"{self.cluster}/{self.name}/{purpose}".encode()).digest()


def marked(xml: str) -> Identity | None:
    """Whose a domain is by its mark; None if it has none, or is a copy that somebody made of one of ours."""
    domain = ElementTree.fromstring(xml)
    mark = domain.find(f"metadata/{{{MARK}}}machine")
    if mark is None:
        return None
    found = Identity(mark.get("cluster", ""), mark.get("name", ""), mark.get("tx", ""))
    return found if found.uuid == domain.findtext("uuid") else None


def interface(who: Identity, spec: Spec, number: int, *, carrier: bool) -> str:
    """One card towards the fabric. libvirt cannot make a macvtap in the mode `source`, so it is given one."""
    return f"""
    <interface type='ethernet'>
      <mac address='{who.mac(number)}'/><target dev='{who.tap(number)}' managed='no'/><mtu size='{spec.mtu}'/>
      <link state='{"up" if carrier else "down"}'/>{_card(FIRST_NIC_SLOT + number)}
    </interface>"""


def definition(who: Identity, spec: Spec, settings: Libvirt, carriers: Mapping[int, bool]) -> str:
    """The whole domain, with those cards that are in `carriers`.

    The token comes from a file: what stands here is in QEMU's command line, and so in libvirt's log.
    """
    disk, console, join = (quoteattr(str(settings.disks / who.domain / name)) for name in (DISK, CONSOLE, JOIN))
    cards = "".join(interface(who, spec, number, carrier=carrier) for number, carrier in sorted(carriers.items()))
    mark = f"cluster={quoteattr(who.cluster)} name={quoteattr(who.name)} tx={quoteattr(who.tx)}"
    # Emulated vector instructions cost more than they gain.
    cpu = "<cpu mode='host-passthrough'/>" if settings.type == "kvm" else ""
    return f"""<domain type='{settings.type}'>
  <name>{who.domain}</name><uuid>{who.uuid}</uuid>
  <metadata><odyssey:machine xmlns:odyssey='{MARK}' {mark}/></metadata>
  <memory unit='MiB'>{spec.memory_mib}</memory><vcpu>{spec.cpus}</vcpu>{cpu}
  <sysinfo type='fwcfg'><entry name='opt/io.systemd.credentials/{CREDENTIAL}' file={join}/></sysinfo>
  <os><type arch='x86_64' machine='pc'>hvm</type><boot dev='hd'/></os>
  <features><acpi/><apic/></features><clock offset='utc'/>
  <devices>
    <disk type='file' device='disk'>
      <driver name='qemu' type='qcow2' discard='unmap'/><source file={disk}/><target dev='vda' bus='virtio'/>
      {_slot(DISK_SLOT)}
    </disk>
    <interface type='bridge'>
      <mac address='{who.mac(None)}'/><source bridge={quoteattr(settings.bridge or "")}/>{_card(MANAGEMENT_SLOT)}
    </interface>{cards}
    <serial type='pty'><log file={console} append='on'/></serial>
    <rng model='virtio'><backend model='random'>/dev/urandom</backend></rng>
    <controller type='usb' model='none'/><memballoon model='none'/>
  </devices>
</domain>
"""


def _card(slot: int) -> str:
    return f"<model type='virtio'/><rom enabled='no'/>{_slot(slot)}"


def _slot(slot: int) -> str:
    return f"<address type='pci' domain='0' bus='0' slot='{slot:#04x}' function='0'/>"

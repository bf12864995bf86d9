# SPDX-License-Identifier: AGPL-3.0-or-later
"""What is wrong with hypervisors and their machines, beyond what is wrong with any host."""

from __future__ import annotations

from collections.abc import Iterator

from odyssey.model.alarm import Alarm, Severity
from odyssey.model.sight import Sight, because, shortened


def hypervisors(sight: Sight) -> Iterator[Alarm]:
    """Machines run on without libvirtd, and so nothing else shows that it is away."""
    for host, domains in sorted(sight.domains.items()):
        if unknown := [one["reason"] for one in domains.values() if one["state"] == "unknown"]:
            text = f"libvirtd on {host} does not answer, so its machines learn of no dead cable"
            remedy = f"on {host}: systemctl restart libvirtd; machines run on"
            yield Alarm(Severity.MAJOR, f"libvirt/{host}", text + because(shortened(unknown[0])), remedy)


def remedy(sight: Sight, machine: str) -> str:
    """What to do about a virtual machine whose agent is away."""
    host, domain = sight.machines[machine], f"odyssey-{sight.inventory['cluster']}-{machine}"
    told = sight.domains.get(host, {}).get(machine, {})
    if told.get("state") == "paused":
        return f"it is paused, as by a full disk; on {host}: make room, then virsh resume {domain}"
    if told.get("state") == "off":
        return f"it is off, and {host} tries to start it{because(shortened(told['reason']))}"
    last = f"odysseyctl host rm {machine} --lost deletes it with its disk"
    return f"wait if it is booting; else on {host}, virsh destroy {domain} boots it anew; as a last resort, {last}"

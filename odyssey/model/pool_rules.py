# SPDX-License-Identifier: AGPL-3.0-or-later
"""What a schema cannot say about the pools and hypervisors of an inventory, by JSON path."""

from __future__ import annotations

from collections.abc import Iterator

from odyssey.model.faults import fault
from odyssey.model.inventory import Inventory
from odyssey.model.machines import LABEL, Pool
from odyssey.model.snapshot import Snapshot
from rdmp.roles import machine_prefix
from rdmp.texts import named
from schemas import Fault

NAME_LIMIT = 31
"""Characters of the name of a host, as the schema has it."""
DIGITS = 3
"""Of the number in the name of a machine."""
_INHERITED = ("site", "rack", LABEL)


def pool_faults(inventory: Inventory, snapshot: Snapshot) -> Iterator[Fault]:
    """Faults of `inventory`, which holds no machine yet, by itself and under the machines of `snapshot`."""
    for pool in inventory.pools.values():
        if snapshot.inventory is None or snapshot.inventory.pools.get(pool.name) != pool:  # else hosts may be lost
            yield from _pool_faults(pool, inventory)
        stem = max((machine_prefix(host.name) + pool.name for host in inventory.hypervisors(pool)), key=len, default="")
        if len(stem) + DIGITS > NAME_LIMIT:
            expected = f"shorter names of pool and hypervisor: {NAME_LIMIT - DIGITS} characters together"
            yield fault(f"$.pools.{pool.name}", stem, expected)
    for name, host in inventory.hosts.items():
        if host.machines and host.nodes and any(item.tagged for item in host.attachments):
            expected = "0 on a hypervisor with tagged NICs: its own VLAN interfaces would take the frames of machines"
            yield fault(f"$.hosts.{name}.capacity.nodes", host.nodes, expected)
    yield from _machine_faults(inventory, snapshot)
    yield from _hypervisor_faults(inventory, snapshot)


def _pool_faults(pool: Pool, inventory: Inventory) -> Iterator[Fault]:
    path, shape = f"$.pools.{pool.name}", pool.shape
    for label in (one for one in _INHERITED if one in inventory.document["pools"][pool.name].get("labels", {})):
        yield fault(f"{path}.labels.{label}", label, "another label: machines have this one by themselves")
    if pool.scale is not None and pool.scale.min > pool.scale.max:
        yield fault(f"{path}.scale.min", pool.scale.min, f"at most scale.max, {pool.scale.max}")
    elif pool.count and pool.clamp(pool.count) != pool.count:
        yield fault(f"{path}.count", pool.count, "a count from scale.min to scale.max")
    hypervisors = inventory.hypervisors(pool)
    room = sum(
        min(host.machines, host.capacity.millicpus // (1000 * shape.cpus), host.capacity.memory // shape.memory)
        for host in hypervisors
    )
    if not hypervisors:
        labels = f" and the labels {dict(pool.on)}" if pool.on else ""
        yield fault(path, pool.name, f'a hypervisor for its machines: a host with "machines"{labels}')
    elif room < max(1, pool.clamp(pool.count)):
        need = f"{max(1, pool.clamp(pool.count))} of {shape.cpus} cpus and {shape.memory} MiB"
        names = named([host.name for host in hypervisors])
        yield fault(path, need, f'machines that fit: "machines" and "capacity" of {names} have room for {room}')


def _hypervisor_faults(inventory: Inventory, snapshot: Snapshot) -> Iterator[Fault]:
    """A limit is not lowered below what is there; one that a restore has left too low holds up no other change."""
    machines = {**snapshot.machines, **snapshot.booting}
    for name, host in inventory.hosts.items():
        held = sorted(one.name for one in machines.values() if one.within == name)
        if held and snapshot.inventory and host.machines < min(len(held), snapshot.inventory.hosts[name].machines):
            way = f"odysseyctl host drain {name} takes them away if another hypervisor has room (docs/machines.md)"
            expected = f"at least {len(held)}, for {named(held)}; {way}"
            yield fault(f"$.hosts.{name}.machines", host.machines, expected)


def _machine_faults(inventory: Inventory, snapshot: Snapshot) -> Iterator[Fault]:
    """What machines stand on has to stay."""
    before, found = snapshot.inventory, dict[str, Fault]()
    for machine in (*snapshot.machines.values(), *snapshot.booting.values()):
        assert before is not None
        host, way = inventory.hosts.get(machine.within), f"first: odysseyctl pool scale {machine.pool} 0"
        faults = []
        if machine.name in inventory.hosts:
            faults.append(fault(f"$.hosts.{machine.name}", machine.name, "another name: a machine has this one"))
        if machine.pool in before.pools and machine.pool not in inventory.pools:
            faults.append(fault(f"$.pools.{machine.pool}", None, f"this pool, which has machines; {way}"))
        if host is None:
            expected = f"this host, which holds {machine.name}; {way}"
            faults.append(fault(f"$.hosts.{machine.within}", None, expected))
        elif (old := before.hosts[host.name].nics) != host.nics:
            expected = f"the NICs {list(old)}, on which {machine.name} hangs; {way}"
            faults.append(fault(f"$.hosts.{host.name}.attachments", list(host.nics), expected))
        found = {one.path: one for one in faults} | found
    if before is not None and (machines := {**snapshot.machines, **snapshot.booting}):
        for part in ("mac", "mtu"):
            if (new := getattr(inventory.fabric, part)) != (was := getattr(before.fabric, part)):
                yield fault(f"$.fabric.{part}", new, f"{was}: {named(sorted(machines))} were made with it")
    yield from found.values()

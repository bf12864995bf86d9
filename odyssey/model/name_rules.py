# SPDX-License-Identifier: AGPL-3.0-or-later
"""Platforms that cannot have names in the zone of the inventory."""

from __future__ import annotations

from collections.abc import Iterator

from odyssey.model.faults import fault, network_path
from odyssey.model.inventory import Inventory
from odyssey.model.naming import HOSTS, SWITCHES
from odyssey.model.platform import Platform
from odyssey.model.snapshot import Snapshot
from schemas import Fault

_HYPHEN = "a name that does not end with a hyphen: it is part of a host name in DNS"  # RFC 1123, 2.1


def label_faults(platform: Platform, inventory: Inventory) -> Iterator[Fault]:
    """Names of a platform and its networks that cannot stand in the zone."""
    if inventory.zones is None:
        return
    if platform.name in (HOSTS, SWITCHES):
        below = f"{platform.name}.{inventory.zones.forward.rstrip('.')}"
        yield fault("$.platform", platform.name, f"another name: {below} holds the names of the {platform.name}")
    elif platform.name.endswith("-"):
        yield fault("$.platform", platform.name, _HYPHEN)
    yield from (fault(network_path(name), name, _HYPHEN) for name in platform.networks if name.endswith("-"))


def zone_faults(inventory: Inventory, snapshot: Snapshot) -> Iterator[Fault]:
    """The same of the platforms that are there when an inventory names a zone."""
    for platform in snapshot.platforms.values():
        for one in label_faults(platform, inventory):
            expected = f"no zone while platform {platform.name} has the name {one.found}, which needs {one.expected}"
            yield fault("$.names.zone", inventory.document["names"]["zone"], expected)

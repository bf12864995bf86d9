# SPDX-License-Identifier: AGPL-3.0-or-later
"""The inventory of two sites, and the platforms that fill them."""

from __future__ import annotations

from collections.abc import Iterator
from dataclasses import dataclass
from typing import Any

Json = dict[str, Any]
SITES = ("east", "west")
PAIR = ("a", "b")
LOST = "east-r1"
"""The rack that loses its power; the names of its hosts and switches begin so."""
TIERS = {"web": 0.3, "app": 0.6, "cache": 0.1}
"""The share of each network in the nodes of a platform; each depends on the next one."""
UPLINK, OTHER_SITE, BORDER = 101, 101, 201  # first numbers of ports
ENTRIES = 100_000


@dataclass(frozen=True, slots=True)
class Size:
    """`racks` and `hosts` of each site; `platforms` of `each` nodes, a multiple of 10, in both together."""

    racks: int
    hosts: int
    platforms: int
    each: int = 100

    @property
    def nodes(self) -> int:
        """Of both sites."""
        return self.platforms * self.each


def inventory(size: Size) -> Json:
    """Each site has two spines, a border at both, and in each rack a pair of leaves; each spine meets both far ones."""
    switches: Json = {}
    for site in SITES:
        switches |= {f"{site}-s{one}": {"site": site} for one in PAIR}
        for rack in range(1, size.racks + 1):
            switches |= {f"{site}-r{rack}-{one}": {"site": site, "rack": f"r{rack}"} for one in PAIR}
    fabric = {
        "mac": "02:fa:00:00:00:01", "gateway": "169.254.1.1", "transitVlan": 4000, "mtu": 1500,
        "switches": {
            name: {"datapathId": f"{number:016x}", "profile": "openvswitch", "maxEntries": ENTRIES, "labels": labels}
            for number, (name, labels) in enumerate(switches.items(), 1)
        },
        "links": [{"a": _port(*a), "b": _port(*b)} for a, b in _links(size)],
        "borders": {site: _border(site, number) for number, site in enumerate(SITES, 1)},
    }  # fmt: skip
    hosts = dict(_host(size, site, number) for site in SITES for number in range(size.hosts))
    return {"cluster": "lab", "fabric": fabric, "hosts": hosts}


def _port(switch: str, port: int) -> Json:
    return {"switch": switch, "port": port}


def _links(size: Size) -> Iterator[tuple[tuple[str, int], tuple[str, int]]]:
    for near, spine in enumerate(PAIR):
        for far, other in enumerate(PAIR):
            yield (f"{SITES[0]}-s{spine}", OTHER_SITE + far), (f"{SITES[1]}-s{other}", OTHER_SITE + near)
        for site in SITES:
            leaves = (f"{site}-r{rack}-{one}" for rack in range(1, size.racks + 1) for one in PAIR)
            yield from (((leaf, UPLINK + near), (f"{site}-s{spine}", port)) for port, leaf in enumerate(leaves, 1))


def _border(site: str, number: int) -> Json:
    return {
        "ports": [_port(f"{site}-s{one}", BORDER) for one in PAIR], "prefix": f"198.18.{number}.0/24",
        "gateway": f"198.18.{number}.1", "peer": {"address": f"198.18.{number}.2", "mac": f"02:cc:00:00:00:0{number}"},
    }  # fmt: skip


def _host(size: Size, site: str, number: int) -> tuple[str, Json]:
    rack, port = f"r{number % size.racks + 1}", number // size.racks + 1
    cables = [{"nic": f"eth{nic}", **_port(f"{site}-{rack}-{one}", port)} for nic, one in enumerate(PAIR)]
    capacity = {"cpus": 64, "memoryMiB": 262_144, "nodes": 100}
    labels = {"site": site, "rack": rack}
    return f"{site}-{rack}-h{port}", {"labels": labels, "capacity": capacity, "attachments": cables}


def platform(size: Size, number: int, version: int = 1) -> Json:
    """Three tiers behind service addresses, none with a volume; `version` is that of the first tier's image."""
    ports = {"ports": [{"protocol": "tcp", "port": 8080}]}
    networks: Json = {}
    for tier, (name, share) in enumerate(TIERS.items()):
        count = round(size.each * share)
        networks[name] = {
            "subnet": f"10.{number}.{4 * tier}.0/22", "vlan": 100 + len(TIERS) * number + tier, "service": {},
            "image": f"p{number}-{name}:{1 if tier else version}", "scale": {"min": 1, "max": 64, "count": count},
            "health": {"type": "tcp", "port": 8080}, "resources": {"cpus": 0.5, "memoryMiB": 512},
            "update": {"maxSurge": max(1, count // 3), "soak": 0},
        }  # fmt: skip
    networks["web"] |= {"exposedTo": dict.fromkeys(SITES, ports), "dependsOn": {"app": ports}}
    networks["app"] |= {"dependsOn": {"cache": ports}}
    return {"platform": f"p{number}", "networks": networks}

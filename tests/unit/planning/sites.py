# SPDX-License-Identifier: AGPL-3.0-or-later
"""Two sites for tests: north and south, each with two spines and two racks of two switches and two hosts."""

from __future__ import annotations

from collections.abc import Collection
from itertools import count, product

from tests.unit.planning.worlds import Json, inventory

RACKS = {
    "north/r1": (("n1a", "n1b"), ("h1", "h2")), "north/r2": (("n2a", "n2b"), ("h3", "h4")),
    "south/r1": (("s1a", "s1b"), ("h5", "h6")), "south/r2": (("s2a", "s2b"), ("h7", "h8")),
}  # fmt: skip
SPINES = {"north": ("na", "nb"), "south": ("sa", "sb")}
HOSTS = tuple(host for _, hosts in RACKS.values() for host in hosts)


def members(place: str) -> tuple[frozenset[str], frozenset[str]]:
    """The switches and the hosts of a site or a rack."""
    racks = [one for rack, one in RACKS.items() if place in (rack, rack.partition("/")[0])]
    switches = (*SPINES.get(place, ()), *(name for pair, _ in racks for name in pair))
    return frozenset(switches), frozenset(name for _, hosts in racks for name in hosts)


def sites(border: tuple[str, ...] = SPINES["north"], nodes: int = 50) -> Json:
    """The inventory; the border hangs on these switches, and a host holds so many nodes."""
    document, ports = inventory(len(HOSTS), nodes=nodes), count(101)
    labels = {spine: {"site": site} for site, spines in SPINES.items() for spine in spines}
    links = list(zip(SPINES["north"], SPINES["south"], strict=True))
    for place, (pair, hosts) in RACKS.items():
        site, rack = place.split("/")
        labels |= {name: {"site": site, "rack": rack} for name in pair}
        links += [(pair[0], pair[1]), *product(pair, SPINES[site])]
        for host in hosts:
            document["hosts"][host]["labels"] = {"site": site, "rack": rack}
            for attachment, switch in zip(document["hosts"][host]["attachments"], pair, strict=True):
                attachment["switch"] = switch
    fabric = document["fabric"]
    fabric["switches"] = {
        name: {"datapathId": f"{number:016x}", "profile": "openvswitch", "maxEntries": 10000, "labels": its}
        for number, (name, its) in enumerate(labels.items(), 1)
    }
    fabric["links"] = [
        {"a": {"switch": a, "port": next(ports)}, "b": {"switch": b, "port": next(ports)}} for a, b in links
    ]
    fabric["borders"]["edge"]["ports"] = [{"switch": name, "port": 201} for name in border]
    return document


def trunks_to(switches: Collection[str]) -> frozenset[str]:
    """The ports of other switches that lead to these, as ``na:104``."""
    ends = [(link[near], link[far]) for link in sites()["fabric"]["links"] for near, far in ("ab", "ba")]
    outer = (near for near, far in ends if far["switch"] in switches and near["switch"] not in switches)
    return frozenset(f"{end['switch']}:{end['port']}" for end in outer)

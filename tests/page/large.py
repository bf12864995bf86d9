# SPDX-License-Identifier: AGPL-3.0-or-later
"""Clusters larger than any lab: their documents are made up, and their view is made of them as odysseyd would."""

from __future__ import annotations

import random
import time
from collections.abc import Iterator
from dataclasses import dataclass
from functools import cached_property
from typing import Any

import schemas
from odyssey.model.alarms import alarms_of
from odyssey.model.machines import Machine, Shape
from odyssey.model.sight import Json, Sight, part
from odyssey.model.snapshot import Snapshot
from odyssey.model.view import Picture, Surroundings

TIERS = {"lb": ("app",), "app": ("cache", "db"), "cache": (), "db": ()}
PLATFORMS = ("shop", "blog", "mail", "search")
SPEED = 10_000_000  # kbit/s


@dataclass(frozen=True)
class Cluster:
    """Pairs of leaves below spines, with hosts on both leaves of a pair. If `troubled`, a few things are wrong.

    `sites` share all that evenly, with a rack for each pair. Each fifth host has so many `machines`, with its nodes.
    """

    spines: int = 4
    leaves: int = 36
    hosts: int = 120
    nodes: int = 500
    troubled: bool = True
    sites: tuple[str, ...] = ()
    machines: int = 0

    def _labels(self, number: int, of: int, *, racked: bool) -> Json:
        """Of one of so many spines or leaves, from 0."""
        if not self.sites:
            return {}
        site, place = divmod(number, of // len(self.sites))
        return {"labels": {"site": self.sites[site], **({"rack": f"r{place // 2 + 1}"} if racked else {})}}

    def _machines(self) -> dict[str, Json]:
        hosts = [f"h{number}" for number in range(3, self.hosts + 1, 5) for _ in range(self.machines)]
        shape = Shape("/images/host.qcow2", 4, 4096, 20)
        made = (Machine(f"web-{number}", "web", host, shape) for number, host in enumerate(hosts, 1))
        return {f"machine/{one.name}": one.document() for one in made}

    def _inventory(self) -> Json:
        spines = [f"spine{number}" for number in range(1, self.spines + 1)]
        leaves = [f"leaf{number}" for number in range(1, self.leaves + 1)]
        labels = {name: self._labels(at, self.spines, racked=False) for at, name in enumerate(spines)}
        labels |= {name: self._labels(at, self.leaves, racked=True) for at, name in enumerate(leaves)}
        site = {name: its.get("labels", {}).get("site") for name, its in labels.items()}
        links = [
            {"a": {"switch": leaf, "port": 101 + up}, "b": {"switch": spine, "port": 1 + down}}
            for down, leaf in enumerate(leaves) for up, spine in enumerate(spines) if site[leaf] == site[spine]
        ]  # fmt: skip
        links += [
            {"a": {"switch": near, "port": 302}, "b": {"switch": far, "port": 301}}
            for near, far in zip(spines, spines[self.spines // len(self.sites) :] if self.sites else (), strict=False)
        ]
        switches = {
            name: {"datapathId": f"{number:016x}", "profile": "openvswitch", "maxEntries": 10_000, **labels[name]}
            for number, name in enumerate((*spines, *leaves), 1)
        }
        hosts = {}
        for number in range(self.hosts):
            pair = number * (self.leaves // 2) // self.hosts * 2
            cables = [{"nic": f"eth{nic}", "switch": leaves[pair + nic], "port": 1 + number % 48} for nic in (0, 1)]
            capacity = {"cpus": 64, "memoryMiB": 65536, "nodes": 99}
            hosts[f"h{number + 1}"] = {"capacity": capacity, "attachments": cables, **labels[leaves[pair]]}
        border = {
            "ports": [{"switch": leaf, "port": 201} for leaf in leaves[:2]], "prefix": "203.0.113.0/24",
            "gateway": "203.0.113.1", "peer": {"address": "203.0.113.2", "mac": "02:cc:00:00:00:01"},
        }  # fmt: skip
        fabric = {
            "mac": "02:fa:00:00:00:01", "gateway": "169.254.1.1", "transitVlan": 4000, "mtu": 1500,
            "switches": switches, "links": links, "borders": {"internet": border},
        }  # fmt: skip
        return {"cluster": "west", "fabric": fabric, "hosts": hosts}

    def _platforms(self) -> Iterator[tuple[str, Json]]:
        chance, ports = random.Random(1), {"ports": [{"protocol": "tcp", "port": 80}]}
        keys = [(platform, tier) for platform in PLATFORMS[: 1 + self.nodes // 100] for tier in TIERS]
        weights = [{"app": 5, "lb": 1}.get(tier, 2) for _, tier in keys]
        owners = [*keys, *chance.choices(keys, weights, k=self.nodes - len(keys))]
        networks: dict[str, dict[str, Json]] = {}
        machines = self._machines().values()
        for number, (platform, tier) in enumerate(keys, 1):
            count = owners.count((platform, tier))
            phases = ["admitted", *chance.choices(("admitted", "standby", "draining"), (30, 2, 1), k=count - 1)]
            networks.setdefault(platform, {})[tier] = {
                "subnet": f"10.{number}.0.0/16", "vlan": 100 + number, "image": f"{platform}-{tier}:1",
                "scale": {"min": 1, "max": 2000}, "dependsOn": dict.fromkeys(TIERS[tier], ports),
                "exposedTo": {"internet": ports} if tier == "lb" else {},
            }  # fmt: skip
            yield f"network/{platform}/{tier}", {"id": number, "count": phases.count("admitted")}
            for ordinal, phase in enumerate(phases, 1):
                host = f"h{chance.randrange(self.hosts) + 1}"
                inside = [one["machine"] for one in machines if one["within"] == host]
                place = {"host": inside[ordinal % len(inside)], "within": host} if inside else {"host": host}
                yield f"node/{platform}-{tier}-{ordinal}", {
                    "node": f"{platform}-{tier}-{ordinal}", "platform": platform, "network": tier, "ordinal": ordinal,
                    **place, "phase": phase, "tx": "t", "imageId": None,
                    "address": f"10.{number}.{ordinal // 250}.{2 + ordinal % 250}", "image": f"{platform}-{tier}:1",
                    "mac": f"02:00:00:{number:02x}:{ordinal >> 8:02x}:{ordinal & 255:02x}",
                }  # fmt: skip
        yield from ((f"platform/{name}", {"platform": name, "networks": its}) for name, its in networks.items())

    @cached_property
    def documents(self) -> dict[str, Json]:
        """The folded state."""
        return {"inventory": self._inventory(), **self._machines(), **dict(self._platforms())}

    @cached_property
    def state(self) -> Snapshot:
        hosts = frozenset((*self.documents["inventory"]["hosts"], *(key.partition("/")[2] for key in self._machines())))
        return Snapshot(present=hosts).folded(self.documents)

    @cached_property
    def sight(self) -> Sight:
        """What participants would tell."""
        switches = Picture(self.state, Sight(0, {})).to_json()["fabric"]["switches"]
        dead = {("leaf7", 102), ("spine2", 7)} if self.troubled else set()
        for name, switch in switches.items():
            switch |= {"connected": True, "entries": 2500, "capacity": 10_000, "profile": "openvswitch"}
            for port in switch["ports"]:
                port |= {"up": (name, port["port"]) not in dead, "speed": SPEED}
        agents: dict[str, Any] = {host: {"nodes": {}} for host in self.state.present}
        for node in self.state.nodes.values():
            sick = self.troubled and node.name == "shop-app-1"
            faults = ["no answer within 2 s"] if sick else []
            agents[node.host]["nodes"][node.name] = {"state": "running", "healthy": not sick, "faults": faults}
        if self.troubled and "spine3" in switches:
            switches["spine3"]["maintenance"], switches["leaf11"]["entries"] = True, 9700
        return Sight(
            time.time(), self.documents, self.state.present | {"controller"}, agents=agents,
            fabric={"switches": switches}, controllers=[{"name": "controller", "leads": True}],
        )  # fmt: skip

    def traffic(self, count: int) -> Json:
        """Other rates for each `count`, from bits to gigabits."""
        chance, picture = random.Random(count), Picture(self.state, self.sight).to_json()
        loads = {
            name: {
                str(port["port"]): dict.fromkeys(("rxRate", "txRate"), round(chance.betavariate(2, 5) * SPEED * 1000))
                for port in switch["ports"] if port["up"] and "spine3" not in (name, port["attached"]["name"])
            }
            for name, switch in picture["fabric"]["switches"].items()
        }  # fmt: skip
        bits = [(one, round(10 ** chance.uniform(5, 10))) for one in picture["tiers"]]
        return {"tiers": [{**one, "bits": some, "packets": some // 8000} for one, some in bits], "ports": loads}

    def fabric(self) -> Json:
        """The answer to ``fabric.show``, without load."""
        inventory, switches = self.documents["inventory"], part(self.sight.fabric, "switches")
        up = {(name, port["port"]): port["up"] for name, switch in switches.items() for port in switch["ports"]}
        hosts = {name: {"ports": host["attachments"], "nodes": []} for name, host in inventory["hosts"].items()}
        for node in self.state.nodes.values():
            one = {"node": node.name, "network": node.key, "phase": node.phase}
            hosts[node.within or node.host]["nodes"].append(one | ({"machine": node.host} if node.within else {}))
        report = {
            "switches": switches, "hosts": hosts, "borders": inventory["fabric"]["borders"],
            "links": [{**one, "up": up[one["a"]["switch"], one["a"]["port"]]} for one in inventory["fabric"]["links"]],
            "networks": {key: {} for key in self.state.networks},
        }  # fmt: skip
        return {**Surroundings(self.state).around(report), "alarms": [one.to_json() for one in alarms_of(self.sight)]}

    def view(self, count: int) -> Json:
        """The view with the tag `1.COUNT`; two differ in their rates alone."""
        state, rollout = self.state, {"state": "done", "wanted": 1, "by": "", "reason": ""}
        networks = [
            {
                "network": one.key, "image": one.image, "subnet": str(one.subnet), "service": None, "min": 1,
                "max": 2000, "count": state.networks[one.key].count, "admitted": len(state.admitted(one.key)),
                "standby": len(state.standby(one.key)), "automatic": False, "reason": "", "limit": None, "waits": None,
                "hold": None, "rollout": {**rollout, **dict.fromkeys(("have", "nodes"), len(state.nodes_of(one.key)))},
            }
            for platform in state.platforms.values() for one in platform.networks.values()
        ]  # fmt: skip
        view = {
            "tag": f"1.{count}", "index": 1, "time": time.time(), "platform": None, "seconds": 8, "unread": [],
            "partial": False,
            **Picture(state, self.sight, self.traffic(count)).to_json(), "networks": networks,
            "faults": [alarm.to_json() for alarm in alarms_of(self.sight)], "calls": [], "events": [],
        }  # fmt: skip
        schemas.check("view", view)
        return view


SIZES = {20: Cluster(0, 2, 3, 20), 500: Cluster(), 2000: Cluster(nodes=2000)}
"""By their nodes."""
SMALL_SITES = Cluster(2, 8, 6, 22, troubled=False, sites=("north", "south"), machines=2)
LARGE_SITES = Cluster(4, 36, 120, 4000, sites=("north", "south"), machines=2)

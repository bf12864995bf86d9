# SPDX-License-Identifier: AGPL-3.0-or-later
"""Who needs which secret. No value is ever here."""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Collection, Iterator, Mapping
from dataclasses import dataclass, field

from odyssey.model.faults import fault, network_path
from odyssey.model.holdings import secret_key
from odyssey.model.platform import Network, Platform
from odyssey.model.secrets import CLUSTER, Secret
from odyssey.model.snapshot import Snapshot
from schemas import Fault

SPARE = 3
"""Hosts that get a secret which no network names yet: one of them may die until then."""


@dataclass(slots=True)
class Use:
    """What needs a secret: networks (``shop/app``), the hosts that run their nodes or may, versions of revisions,
    and the registries whose password it is.
    """

    networks: set[str] = field(default_factory=set)
    hosts: set[str] = field(default_factory=set)
    versions: set[str] = field(default_factory=set)
    registries: set[str] = field(default_factory=set)

    @property
    def needed_by(self) -> list[str]:
        """All that needs it, for people."""
        return sorted(self.networks) + [f"registry {name}" for name in sorted(self.registries)]


def uses(snapshot: Snapshot) -> Mapping[str, Use]:
    """Who needs each secret (``shop/db-password``) that somebody needs, now or in a moment."""
    found: defaultdict[str, Use] = defaultdict(Use)
    hosts = snapshot.inventory.possible() if snapshot.inventory is not None else ()
    for network in _networks(snapshot):
        # A hypervisor keeps what its machines may need: the last of them may go, and another one come.
        able = [host.name or host.within for host in hosts if host.matches(network.labels)]
        for name in network.secret_names:
            use = found[secret_key(network.platform, name)]
            use.networks.add(network.key)
            use.hosts.update(able)
    for node in (*snapshot.nodes.values(), *snapshot.pending.values()):
        made = snapshot.definition(node)
        for name in made.secret_names if made is not None else ():
            use = found[secret_key(node.platform, name)]
            use.networks.add(node.key)
            use.hosts.add(node.host)
    for key, revision in snapshot.revisions.items():
        for name, version in revision.secrets.items():
            found[secret_key(key.partition("/")[0], name)].versions.add(version)
    if snapshot.inventory is not None:
        for name, login in snapshot.inventory.document.get("registries", {}).items():
            found[secret_key(CLUSTER, login["secret"])].registries.add(name)
    return found


def _networks(snapshot: Snapshot) -> Iterator[Network]:
    for platforms in (snapshot.platforms, snapshot.coming, snapshot.wanted):
        for platform in platforms.values():
            yield from platform.networks.values()


def may_have(snapshot: Snapshot, key: str, use: Use | None) -> frozenset[str] | None:
    """The hosts that may have a secret. None if nobody needs it: then it stays where it lies."""
    if key.startswith(f"{CLUSTER}/"):
        return frozenset(snapshot.inventory.hosts) if snapshot.inventory is not None else frozenset()
    return frozenset(use.hosts) if use is not None and use.networks else None


def receivers(snapshot: Snapshot, key: str, holders: Collection[str]) -> frozenset[str]:
    """The hosts that get a new value of a secret; `holders` say that they have one before, which any host can."""
    hosts = may_have(snapshot, key, uses(snapshot).get(key))
    if hosts is not None:
        return hosts
    known = sorted(snapshot.inventory.hosts) if snapshot.inventory is not None else []
    secret = snapshot.secrets.get(key)
    believed = frozenset(holders).intersection(known) if secret is not None and not secret.removed else frozenset()
    return believed or frozenset([host for host in known if host in snapshot.present][:SPARE])


def versions(snapshot: Snapshot, network: Network) -> dict[str, str]:
    """The versions that give a network the newest values of its secrets, of those that somebody has set."""
    found = {name: snapshot.secrets.get(secret_key(network.platform, name)) for name in sorted(network.secret_names)}
    there = {name: secret for name, secret in found.items() if secret is not None and not secret.removed}
    return {name: version_for(snapshot, network.key, name, secret) for name, secret in there.items()}


def version_for(snapshot: Snapshot, key: str, name: str, secret: Secret) -> str:
    """A network that has the newest value under an earlier version keeps that: another would replace its nodes."""
    fitting = (one for one in in_use(snapshot, key, name) if one in (secret.version, *secret.equals))
    return next(fitting, secret.version)


def in_use(snapshot: Snapshot, key: str, name: str) -> list[str]:
    """The versions of a secret that a network is to have, and has served with."""
    rollout = snapshot.rollout(key)
    revisions = (snapshot.revision(key, number) for number in (rollout.wanted, rollout.safe))
    return [one.secrets[name] for one in revisions if one is not None and name in one.secrets]


def unset_faults(snapshot: Snapshot, platform: Platform, counts: Mapping[str, int]) -> Iterator[Fault]:
    """Secrets that an update begins to name, and that all hosts for its nodes lack. One that is away may have a file.

    What running nodes have is not new: their document stays a way back.
    """
    hosts = snapshot.inventory.hosts if snapshot.inventory is not None else {}
    for new in platform.networks.values():
        old = snapshot.network(new.key)
        if old is None or not counts.get(new.name, snapshot.networks[new.key].count):
            continue
        for name in sorted(new.secret_names - old.secret_names - versions(snapshot, new).keys()):
            told = (snapshot.holdings.get(host) for host in sorted(hosts) if hosts[host].matches(new.labels))
            lacks = [held.secrets.get(secret_key(new.platform, name)) if held else None for held in told]
            running = filter(None, map(snapshot.definition, snapshot.nodes_of(new.key)))
            if lacks and all(lacks) and not any(name in one.secret_names for one in running):
                yield fault(network_path(new.name), name, f"a secret that its hosts can have; {lacks[0]}")

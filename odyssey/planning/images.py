# SPDX-License-Identifier: AGPL-3.0-or-later
"""Which image a network's new nodes run, and which hosts can run it."""

from __future__ import annotations

from collections import Counter, defaultdict
from collections.abc import Iterable, Mapping
from dataclasses import dataclass

from odyssey.model.faults import fault, network_path
from odyssey.model.platform import Network
from odyssey.model.snapshot import Snapshot
from odyssey.planning.steps import Fetch, PlanRefused


@dataclass(frozen=True, slots=True)
class Image:
    """A resolved image; `id` is None only where no host has it and one can pull it.

    `holders` are the hosts that have it. Other hosts can run it too where one of these hands it over (`shared`), or
    after a pull (`pullable`). `named` tells whether some host has it under its reference.
    """

    reference: str
    id: str | None
    holders: frozenset[str]
    pullable: bool
    shared: bool = False
    named: bool = True

    def runs_on(self, host: str) -> bool:
        """Tell whether a host can run the image."""
        return self.shared or self.pullable or host in self.holders

    def fetch(self, host: str) -> Fetch | None:
        """What a host has to get before a node starts there, None if it has it."""
        return None if host in self.holders else Fetch(host, self.id, self.reference if self.named else None)


def registry_of(reference: str) -> str | None:
    """The registry that a reference names: its first part, if that has a dot or a port or is localhost (Docker)."""
    first, slash, _ = reference.partition("/")
    return first if slash and ("." in first or ":" in first or first == "localhost") else None


def known_images(reference: str, snapshot: Snapshot) -> dict[str, str]:
    """What each connected host has under an image's reference, by host."""
    return {
        host: holdings.images[reference]
        for host, holdings in sorted(snapshot.holdings.items())
        if snapshot.inventory is not None
        and host in snapshot.inventory.hosts
        and host in snapshot.present
        and reference in holdings.images
    }


def most_common(images: Mapping[str, str]) -> str | None:
    """The image id that most hosts have, the smaller one of equals; None without any."""
    counts = Counter(images.values())
    return min(counts, key=lambda image: (-counts[image], image), default=None)


def image_of(network: Network, snapshot: Snapshot) -> str | None:
    """The image id of a revision, None while none of its nodes was ever made."""
    if network.image_id is not None:
        return network.image_id
    nodes = (node for node in snapshot.nodes_of(network.key) if node.revision == network.revision)
    return next((node.image_id for node in nodes if node.image_id is not None), None)


def users(snapshot: Snapshot) -> dict[str, frozenset[str]]:
    """The networks (``shop/app``) that name an image, by what they call it: a reference or an id.

    Revisions count that a network may go back to, and nodes that still run.
    """
    found: defaultdict[str, set[str]] = defaultdict(set)
    for platform in (*snapshot.platforms.values(), *snapshot.wanted.values()):
        for network in platform.networks.values():
            found[network.image].add(network.key)
    for name, revision in snapshot.revisions.items():
        for image in filter(None, (revision.template["image"], revision.image_id)):
            found[image].add(name.rpartition("/")[0])
    for node in snapshot.nodes.values():
        if node.image_id is not None:
            found[node.image_id].add(node.key)
    return {image: frozenset(keys) for image, keys in found.items()}


def is_shared(holders: Iterable[str], snapshot: Snapshot) -> bool:
    """Tell whether one of these hosts hands others what it has."""
    return any(snapshot.holdings[host].exchange for host in holders)


def resolve_image(network: Network, snapshot: Snapshot) -> Image:
    """Choose the image id for new nodes of a revision of `network`. Raises PlanRefused.

    All nodes of a revision run one image: the one that its nodes run already, else the one that most connected hosts
    have under the reference. It counts where its reference means another image by now, too.
    """
    known = known_images(network.image, snapshot)
    pullable = registry_of(network.image) is not None
    running = image_of(network, snapshot) or most_common(known)
    here = {host: held.images for host, held in snapshot.holdings.items() if host in snapshot.present}
    holders = frozenset(
        host for host, images in here.items() if running and running in (known.get(host), images.get(running))
    )
    if holders or (pullable and not known):
        named = not known or running in known.values()
        return Image(network.image, running, holders, pullable, is_shared(holders, snapshot), named)
    path = network_path(network.name, "image")
    if not known:
        hub = f"docker.io/{network.image} for Docker Hub"
        expected = f"an image that a connected host has (odysseyctl image load), or one with its registry: {hub}"
        raise PlanRefused(fault(path, network.image, expected))
    others = ", ".join(f"{host}: {image}" for host, image in known.items())
    raise PlanRefused(fault(path, network.image, f"the image {running} that its nodes run; hosts have {others}"))

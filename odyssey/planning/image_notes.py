# SPDX-License-Identifier: AGPL-3.0-or-later
"""What a plan tells of images that hosts have under a name, and that it does not take."""

from __future__ import annotations

from collections.abc import Iterator

from odyssey.model.platform import Network, Platform
from odyssey.model.references import has_digest, registry_of
from odyssey.model.snapshot import Snapshot
from odyssey.planning.images import image_of, known_images, overruled
from odyssey.planning.operations import listed

SHOWN = len("sha256:") + 12
"""Characters of an id, as Docker shows it."""


def image_notes(after: Snapshot, platform: Platform) -> list[str]:
    """The notes of an apply that leads to `after`, each once."""
    return list(dict.fromkeys(note for network in platform.networks.values() for note in _notes(after, network)))


def _notes(after: Snapshot, network: Network) -> Iterator[str]:
    if hosts := overruled(network.image, after):
        text = f"{network.image} means the image that was loaded last, not that of {listed(hosts)}"
        yield f"{network.key}: {text}; odysseyctl image load changes that"
    elif (made := after.made(network.key, after.rollout(network.key).wanted)) and not has_digest(made.image):
        yield from _disagreement(after, made)


def _disagreement(after: Snapshot, made: Network) -> Iterator[str]:
    """Which image is the newer one is not told: a host that was broken into could claim any date."""
    name, taken = made.image, image_of(made, after)
    holders: dict[str, list[str]] = {}
    for host, image in known_images(name, after).items():
        holders.setdefault(image, []).append(host)
    if len(holders) <= 1 or taken is None or taken not in holders:
        return
    earlier = (after.made(made.key, number) for number in after.numbers(made.key) if number < made.revision)
    replaced = {one.image_id for one in earlier if one is not None and one.image == name}  # hosts that missed updates
    told = {image: f"{image[:SHOWN]} of {listed(hosts)}" for image, hosts in holders.items()}
    if others := [text for image, text in told.items() if image != taken and image not in replaced]:
        # By its id: a host that is handed the image of the plan gives the name to that one.
        remedy = f"docker tag ID {name} where you built it, and give its docker save to odysseyctl image load"
        remedy = f"odysseyctl image pull {name}; or {remedy}" if registry_of(name) else remedy
        choice = f"the plan takes {told[taken]}, not {listed(others)}"
        yield f"hosts have different images as {name}: {choice}. To choose one: {remedy}"

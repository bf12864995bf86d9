# SPDX-License-Identifier: AGPL-3.0-or-later
"""What nodes need of a host besides room, and which of it each host has. Hosts are asked before a node is placed."""

from __future__ import annotations

from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass, field, replace
from typing import Any

from odyssey.model.references import is_well_formed

_EVERY_ADDRESS = ("0.0.0.0", "[::]")
NAMES_AT_ONCE = 100
"""Images, and secrets, in one question: its answer has to fit into a message, and to come in time."""


@dataclass(frozen=True, slots=True)
class Needs:
    """What hosts are asked about: image references, and secrets as ``shop/db-password``."""

    images: frozenset[str] = frozenset()
    secrets: frozenset[str] = frozenset()

    @classmethod
    def of(cls, platform: str, networks: Iterable[Mapping[str, Any]]) -> Needs:
        """What the nodes of these networks (documents of one platform) may need.

        All platforms share one question, which a host refuses whole for one name that Docker cannot read.
        """
        documents = list(networks)
        return cls(
            images=frozenset(document["image"] for document in documents if is_well_formed(document["image"])),
            secrets=frozenset(secret_key(platform, name) for item in documents for name in secrets_of(item)),
        )

    def __or__(self, other: Needs) -> Needs:
        return Needs(self.images | other.images, self.secrets | other.secrets)

    @classmethod
    def union(cls, all_needs: Sequence[Needs]) -> Needs:
        """All of them, in linear time."""
        images = frozenset(name for one in all_needs for name in one.images)
        return cls(images, frozenset(name for one in all_needs for name in one.secrets))

    def parts(self) -> list[Needs]:
        """The questions that it takes, one at least."""
        images, secrets = sorted(self.images), sorted(self.secrets)
        cuts = (slice(at, at + NAMES_AT_ONCE) for at in range(0, max(len(images), len(secrets), 1), NAMES_AT_ONCE))
        return [Needs(frozenset(images[cut]), frozenset(secrets[cut])) for cut in cuts]

    def to_json(self) -> dict[str, list[str]]:
        """The parameters of the question."""
        return {"images": sorted(self.images), "secrets": sorted(self.secrets)}


@dataclass(frozen=True, slots=True)
class Volume:
    """A volume of a node, which may have gone. Its network (``shop/db``) and path are None where nobody noted them.

    `host` is what its host was called when the volume was made, None where an agent does not tell. `unfinished` is a
    copy that has not taken the place of the volume: it may be any part of it.
    """

    node: str
    network: str | None = None
    path: str | None = None
    host: str | None = None
    unfinished: bool = False


@dataclass(frozen=True, slots=True)
class Holdings:
    """What one host answered. What it said nothing of it may have: it looks again before it starts a node.

    `images` are ids by reference, of those that it has, and `declared` the paths that they declare as volumes;
    `secrets` tell why a node there cannot have one, None where it can; `versions` are those of secrets that somebody
    has set, None where an agent is too old to know any. `unhealthy` are nodes that did not pass their health check when
    the agent looked last, and why. `volumes` are None where an agent does not tell them. `exchange` is where its agent
    listens for others (ADDRESS:PORT), None where it hands nothing over. `lost` are volumes that their nodes had last,
    and that went otherwise than by `volume rm`.
    """

    images: Mapping[str, str] = field(default_factory=dict)
    secrets: Mapping[str, str | None] = field(default_factory=dict)
    declared: Mapping[str, Sequence[str]] = field(default_factory=dict)
    volumes: Mapping[str, Volume] | None = None
    unhealthy: Mapping[str, str] = field(default_factory=dict)
    versions: Mapping[str, Sequence[str]] | None = None
    exchange: str | None = None
    lost: frozenset[str] = frozenset()

    def __or__(self, later: Holdings) -> Holdings:
        return replace(
            later, images={**self.images, **later.images}, secrets={**self.secrets, **later.secrets},
            declared={**self.declared, **later.declared},
        )  # fmt: skip

    def address(self, seen: str) -> str | None:
        """Where other hosts reach its agent, which is connected to us from the address `seen`."""
        address, _, port = (self.exchange or "").rpartition(":")
        return f"{seen.rpartition(':')[0]}:{port}" if address in _EVERY_ADDRESS else self.exchange

    @classmethod
    def parse(cls, answer: Mapping[str, Any]) -> Holdings:
        """Read the answer of an agent; each of its parts may be missing."""
        return cls(
            images={reference: image for reference, image in answer.get("images", {}).items() if image},
            secrets=answer.get("secrets", {}),
            declared=answer.get("declared", {}),
            volumes=parse_volumes(answer["volumes"]) if "volumes" in answer else None,
            unhealthy=answer.get("unhealthy", {}),
            exchange=answer.get("exchange"),
            versions=answer.get("versions"),
            lost=frozenset(answer.get("lost", ())),
        )


def parse_volumes(answer: Mapping[str, Mapping[str, Any]]) -> dict[str, Volume]:
    """Read volumes by name, as an agent tells them."""
    return {
        name: Volume(it["node"], it["network"], it["path"], it.get("host"), it.get("unfinished", False))
        for name, it in answer.items()
    }


def secrets_of(network: Mapping[str, Any]) -> frozenset[str]:
    """The secrets that a network's document names, for files and for variables."""
    variables = [value for value in network.get("environment", {}).values() if not isinstance(value, str)]
    return frozenset((*network.get("secrets", ()), *(value["secret"] for value in variables)))


def secret_key(platform: str, name: str) -> str:
    """How a secret of a platform is called between odysseyd and the agents."""
    return f"{platform}/{name}"

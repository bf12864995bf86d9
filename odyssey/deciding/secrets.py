# SPDX-License-Identifier: AGPL-3.0-or-later
"""Which host has to get a secret from which other one, and which has to forget it. Pure."""

from __future__ import annotations

from collections.abc import Collection, Iterator, Mapping, Sequence
from dataclasses import dataclass

from odyssey.model.secrets import Secret, number
from odyssey.model.snapshot import Snapshot
from odyssey.planning.secrets import Use, may_have, uses

Held = Mapping[str, Mapping[str, Sequence[str]]]
"""By host that answers, the versions that it has of each secret."""


@dataclass(frozen=True, slots=True)
class Bring:
    """A version of a secret goes from the host `giver` to `host`."""

    secret: str
    version: str
    giver: str
    host: str


@dataclass(frozen=True, slots=True)
class Forget:
    """A host lets go of versions of a secret."""

    secret: str
    versions: tuple[str, ...]
    host: str


def errands(snapshot: Snapshot, held: Held) -> Iterator[Bring | Forget]:
    """Return what is left to do until every host that answers has what it may need, and nothing else.

    A secret or version of which the state knows nothing is left alone: somebody may be setting it, and a store that
    came back from a backup must not cost a value.
    """
    known = uses(snapshot)
    for key, secret in sorted(snapshot.secrets.items()):
        here = {host: frozenset(versions.get(key, ())) for host, versions in sorted(held.items())}
        use = known.get(key, Use())
        if secret.removed:
            yield from _forget(key, secret, here, frozenset())
            continue
        wanted = frozenset({secret.version, *use.versions})
        hosts = may_have(snapshot, key, use)
        missing = list(_bring(key, wanted, here, hosts or frozenset()))
        yield from missing
        staying = {host: versions for host, versions in here.items() if hosts is None or host in hosts}
        current = {host: versions for host, versions in staying.items() if secret.version in versions}
        yield from _forget(key, secret, current, wanted)
        if current and not missing:
            others = {host: versions for host, versions in here.items() if host not in staying}
            yield from _forget(key, secret, others, frozenset())


def _bring(
    key: str, wanted: frozenset[str], here: Mapping[str, frozenset[str]], hosts: frozenset[str]
) -> Iterator[Bring]:
    for host in hosts & here.keys():
        for version in sorted(wanted - here[host]):
            if (found := giver([one for one, versions in here.items() if version in versions], hosts)) is not None:
                yield Bring(key, version, found, host)


def giver(holders: Collection[str], entitled: Collection[str]) -> str | None:
    """Who of those that say they have a version hands it on.

    Any host can say so, and without a commitment nobody can tell a forged value. So one that may not have the secret is
    the last resort.
    """
    return min(holders, key=lambda host: (host not in entitled, host), default=None)


def _forget(key: str, secret: Secret, here: Mapping[str, frozenset[str]], wanted: frozenset[str]) -> Iterator[Forget]:
    for host, versions in here.items():
        if old := sorted(one for one in versions - wanted if number(one) <= secret.number):
            yield Forget(key, tuple(old), host)

# SPDX-License-Identifier: AGPL-3.0-or-later
"""Quotas are judged on the end of a whole plan, in one place: so no goal can forget them."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from dataclasses import replace

from odyssey.model.faults import fault
from odyssey.model.quota import Amount, charged, excess, quota_of
from odyssey.model.snapshot import Snapshot
from odyssey.model.state import NodeState
from odyssey.planning.steps import Step, TransactionStep
from schemas import Fault

QUOTA_PATH = "$.quota"


def quota_faults(before: Snapshot, after: Snapshot, steps: Sequence[Step]) -> Iterator[Fault]:
    """One for each platform that the steps make grow beyond its quota."""
    transactions = [step for step in steps if isinstance(step, TransactionStep)]
    passing = [NodeState.parse(node) for step in transactions for node in step.passing.values()]
    growing = {node.platform for node in passing}
    for key in (key for step in transactions for key in step.changes):
        kind, _, name = key.partition("/")
        if kind == "node" and name in after.nodes and name not in before.nodes:
            growing.add(after.nodes[name].platform)
        elif kind in ("platform", "rollout") or (kind == "network" and _count(after, name) > _count(before, name)):
            growing.add(name.partition("/")[0])
    for platform in sorted(name for name in growing if quota_of(after, name)):
        longest = {node.key: node for node in passing}  # the tasks of a network run one after the other
        end = replace(after, pending={**after.pending, **{node.name: node for node in longest.values()}})
        if over := excess(quota_of(after, platform), charged(end, platform), charged(before, platform)):
            expected = f"at most {over[1]}, the quota of {platform} (odysseyctl quota ls --platform {platform})"
            yield fault(QUOTA_PATH, f"{over[0]} for {platform}", expected)


def _count(snapshot: Snapshot, key: str) -> int:
    return snapshot.networks[key].count if key in snapshot.networks else 0


def quota_notes(before: Snapshot, after: Snapshot) -> Iterator[str]:
    """Notes on platforms that get another quota and are above it, or another document that it cannot hold."""
    for name, platform in after.platforms.items():
        quota, old = quota_of(after, name), before.platforms.get(name)
        if not quota or (quota == quota_of(before, name) and old is not None and old.document == platform.document):
            continue
        most = {network.key: network.scale.max for network in platform.networks.values() if platform.automatic(network)}
        if over := excess(quota, charged(after, name), Amount()):
            yield f"{name} has {over[0]}, and its quota is {over[1]}: it keeps them, and cannot grow"
        elif over := excess(quota, charged(after, name, most), Amount()):
            yield f"{name} cannot reach scale.max: that needs {over[0]}, and its quota is {over[1]}"

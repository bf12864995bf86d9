# SPDX-License-Identifier: AGPL-3.0-or-later
"""A node that stands for one command."""

from __future__ import annotations

from collections.abc import Iterable
from dataclasses import dataclass

from odyssey.model.faults import fault
from odyssey.model.naming import homes_document, network_key
from odyssey.planning.builder import Builder
from odyssey.planning.goals.goal import Goal
from odyssey.planning.operations import ADD, Draft
from odyssey.planning.sharing import unnoted
from odyssey.planning.steps import PlanRefused
from odyssey.planning.tasks import stand_by
from odyssey.planning.volumes import locate


@dataclass(frozen=True)
class RunGoal(Goal):
    """For at most `longest` seconds there is a node of a network that serves nobody, in which a command can be run."""

    kind = "run"
    platform: str
    network: str
    node: str
    longest: float

    def plan(self, builder: Builder) -> Iterable[str]:
        """Nothing else waits for it."""
        network = builder.now.made(key := network_key(self.platform, self.network))
        if network is None:
            raise PlanRefused(fault("$.network", key, "a network that exists (odysseyctl network ls)"))
        stand_by(builder, network, self.node, self.longest)
        return ()


@dataclass(frozen=True)
class RanGoal(Goal):
    """The host is stored of each shared volume that a command has made: the transaction of `RunGoal` is never decided.

    Else a node would begin with an empty one elsewhere while that host is away.
    """

    kind = "ran"
    platform: str
    network: str

    def plan(self, builder: Builder) -> Iterable[str]:
        for share in unnoted(builder.now, network_key(self.platform, self.network)):
            home, _ = locate(share.key, share.node, [share.volume], builder.now)
            if home is not None:
                draft = Draft(f"let {self.platform} find its shared volume {share.name} on {home}", ADD)
                draft.change(homes_document(share.key), {"homes": {share.node: home}})
                builder.add(draft)
        return ()

# SPDX-License-Identifier: AGPL-3.0-or-later
"""What an agent concludes about nodes in a transaction. Pure."""

from __future__ import annotations

from collections.abc import Mapping

from agents.driver import NodeError, NodeFault
from agents.namespace import lacks_descriptors
from agents.spec import Committed
from rdmp.participant import Refused
from rdmp.rpc import NO_DESCRIPTORS, RpcError


def refusal(host: str, failed: Mapping[str, BaseException | None]) -> BaseException:
    """What to raise for nodes that did not start."""
    unexpected = [error for error in failed.values() if not isinstance(error, NodeError)]
    if unexpected and unexpected[0] is not None:
        return unexpected[0]
    reasons = [f"node {name} on host {host}: {error}" for name, error in failed.items()]
    detail = {name: error.detail for name, error in failed.items() if isinstance(error, NodeError)}
    elsewhere = not any(isinstance(error, NodeFault) for error in failed.values())
    avoid = {"avoid": {host: "; ".join(map(str, failed.values()))}} if elsewhere else {}
    return Refused("; ".join(reasons), {"nodes": detail, **avoid})


def is_expected(node: Committed) -> bool:
    """Whether a node that is to end can still reach its peers: one that was taken out as lost or ill cannot."""
    return node.phase == "standby" or bool(node.spec.neighbours.get("draining"))


def unobserved(host: str, error: NodeError) -> RpcError:
    """Why a host cannot be observed. The words for a lack of file descriptors are the same if it is Docker's."""
    return RpcError(NO_DESCRIPTORS if lacks_descriptors(error) else "failed", f"host {host}: {error.reason}")

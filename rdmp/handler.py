# SPDX-License-Identifier: AGPL-3.0-or-later
"""Who answers the calls that peers make to a hub."""

from __future__ import annotations

from abc import ABC, abstractmethod
from collections.abc import Mapping
from typing import Any

from rdmp.roles import JOINING_ROLES
from rdmp.rpc import ProgressSender, RpcError
from rdmp.streams import Stream
from rdmp.tls import Caller, Identity


class RpcHandler(ABC):
    """Answers the calls that peers make to a hub."""

    @abstractmethod
    async def call(
        self, peer: Caller, method: str, params: Mapping[str, Any], progress: ProgressSender
    ) -> Mapping[str, Any]:
        """Answer one call of ``peer``; raises RpcError.  Cancelled when the caller gives up or leaves."""

    async def stream(self, peer: Caller, method: str, params: Mapping[str, Any], stream: Stream) -> Mapping[str, Any]:
        """Answer a call of `peer` that opened a stream, which ends with the answer; the rest as `call`."""
        raise RpcError("unknown_method", f"there is no stream {method} here")

    def refused(self, peer: Identity | None, address: str, code: str, text: str) -> None:  # noqa: B027
        """The hub has refused a connection or a message; ``peer`` is None if it has proved no name. Must not block."""

    def may_publish(self, peer: Caller, topic: str, data: Mapping[str, Any]) -> bool:
        """Tell whether ``peer`` may publish this (topics of the hub itself, tx, peer and hub, nobody may).

        May raise RpcError instead, to refuse with a code and a reason.
        """
        return peer.role in JOINING_ROLES

    def may_subscribe(self, peer: Caller, topics: tuple[str, ...]) -> bool:
        """Tell whether ``peer`` may subscribe to ``topics``."""
        return peer.role in ("operator", "orchestrator")

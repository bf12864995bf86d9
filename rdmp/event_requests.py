# SPDX-License-Identifier: AGPL-3.0-or-later
"""What peers ask of the hub's events: who may publish and subscribe, how much at once, and what they are answered."""

from __future__ import annotations

import logging
from collections import Counter
from collections.abc import Callable, Coroutine, Mapping
from typing import Any

from rdmp.events import EventBus
from rdmp.handler import RpcHandler
from rdmp.limits import Limits
from rdmp.messages import Publish, Reply, Subscribe
from rdmp.roles import ROLES
from rdmp.rpc import RpcError
from rdmp.session import Session
from rdmp.tls import Caller

Json = Mapping[str, Any]
_log = logging.getLogger(__name__)
HUB_TOPICS = ("tx", "peer", "hub")
"""First levels of topics that only the hub itself publishes."""


class EventRequests:
    """Stands between sessions and the bus, which trusts whoever calls it."""

    def __init__(
        self, bus: EventBus, handler: RpcHandler, limits: Limits, refused: Callable[[Session, str, str], None],
        spawn: Callable[[Coroutine[Any, Any, None]], None],
    ) -> None:  # fmt: skip
        """``refused`` hears code and text of what exceeds a limit; ``spawn`` runs a task that ends with the hub."""
        self._bus = bus
        self._handler = handler
        self._limits = limits
        self._refused = refused
        self._spawn = spawn
        self._waiting = Counter[Session]()  # requests that are being answered

    def answer(self, session: Session, peer: Caller, message: Publish | Subscribe) -> None:
        """Answer a publish or subscribe in a task of its own, a bounded number of them at once."""
        error = None
        if self._waiting[session] >= self._limits.requests_per_peer:
            text = f"{self._waiting[session]} requests of this connection wait ([rdmp] requests_per_peer)"
            error = RpcError("too_many_calls", text)
        elif isinstance(message, Publish) and session.size > self._limits.max_event_bytes:
            text = f"an event of {session.size} bytes; the limit is {self._limits.max_event_bytes}"
            error = RpcError("message_too_large", f"{text} ([rdmp] max_event_bytes)")
        if error is not None:
            self._refused(session, error.code, error.message)
            session.send(Reply(message.id, error=error.to_json()))
            return
        work = self._publish(peer, message) if isinstance(message, Publish) else self._subscribe(session, peer, message)
        self._waiting[session] += 1
        self._spawn(self._reply(session, peer, message.id, work))

    async def _reply(self, session: Session, peer: Caller, number: str, work: Coroutine[Any, Any, Json]) -> None:
        try:
            reply = Reply(number, result=await work)
        except RpcError as error:
            reply = Reply(number, error=error.to_json())
            if error.code in ("forbidden", "duplicate_id", "too_many_subscriptions") and not session.closing:
                session.offence(error.code, error.message)
            elif error.code in ("overloaded", "invalid") and not ROLES[peer.role].participates:
                session.slow_down()
        except Exception as error:
            _log.exception("a request of %s failed", session.label)
            reply = Reply(number, error={"code": "internal", "message": f"{type(error).__name__}: {error}"})
        finally:
            self._waiting[session] -= 1
            if not self._waiting[session]:
                del self._waiting[session]
        session.send(reply)

    async def _publish(self, peer: Caller, message: Publish) -> Json:
        first, publisher = message.topic.split(".", 1)[0], f"{peer.role}/{peer.name}"
        if first in HUB_TOPICS or not self._handler.may_publish(peer, message.topic, message.data):
            raise RpcError("forbidden", f"{peer} may not publish {message.topic}")
        return {"index": await self._bus.publish(message.topic, message.data, publisher)}

    async def _subscribe(self, session: Session, peer: Caller, message: Subscribe) -> Json:
        if not self._handler.may_subscribe(peer, message.topics):
            raise RpcError("forbidden", f"{peer} may not subscribe to {', '.join(message.topics)}")
        return {"index": await self._bus.subscribe(session, message.id, message.topics, message.from_index)}

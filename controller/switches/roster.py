# SPDX-License-Identifier: AGPL-3.0-or-later
"""Which connection is which switch now, and why a switch has none.  Nothing here reads or writes a table."""

from __future__ import annotations

import asyncio
import contextlib
from collections.abc import Awaitable, Callable, Mapping

from controller.compile.compiler import Compilation
from controller.switches.admission import Admission, Mistaken, bare, mistaken
from controller.switches.connection import SwitchConnection

#: How long a switch may stay that is another one by the inventory.
STRANGER_SECONDS = 5.0


class Roster:
    """At most one connection for each name that a certificate shows."""

    def __init__(self, target: Callable[[], Compilation], admission: Admission) -> None:
        self._target = target
        self._admission = admission
        self._connections: dict[str, SwitchConnection] = {}
        self._arrived = asyncio.Event()  # a switch connected

    @property
    def present(self) -> Mapping[str, SwitchConnection]:
        """Every connection, also one that is unfit or contradicts the inventory."""
        return self._connections

    async def enter(self, connection: SwitchConnection, serve: Callable[[SwitchConnection], Awaitable[None]]) -> None:
        """Let a connection stand for its switch as long as ``serve`` runs, unless it has to be turned away."""
        name = connection.name
        if self._turned_away(connection):
            return
        if (older := self._connections.get(name)) is not None:
            older.channel.close(f"{name} connected again")
        self._connections[name] = connection
        self._arrived.set()
        try:
            if await self._recognised(connection):
                self.welcome(connection)
                await serve(connection)
        finally:
            if self._connections.get(name) is connection:
                del self._connections[name]

    def welcome(self, connection: SwitchConnection) -> None:
        """Forget why a switch was refused, and wake whoever waits for it."""
        self._admission.admitted(connection.name, bare(far(connection)))
        self._arrived.set()

    def connection(self, name: str) -> SwitchConnection | None:
        """Return the connection to a switch, if it is fit and has the datapath id that the inventory gives it."""
        connection = self._connections.get(name)
        if connection is None or connection.unfit or self.mistaken(connection, self._target()):
            return None
        return connection

    def missing(self, compilation: Compilation) -> dict[str, str]:
        """Return the switches of an intent that cannot be reached, each with the reason.

        One in maintenance may be away, or another one by now: nothing goes over it.
        """
        wanted = [name for name in compilation.tables if not compilation.in_maintenance(name)]
        return {name: why for name in wanted if (why := self._absence(name, compilation)) is not None}

    async def wait_for(self, compilation: Compilation, seconds: float) -> dict[str, str]:
        """Wait until all switches of an intent are there, at most ``seconds``; returns what ``missing`` then says."""
        with contextlib.suppress(TimeoutError):
            async with asyncio.timeout(seconds):
                while self.missing(compilation):
                    self._arrived.clear()
                    await self._arrived.wait()
        return self.missing(compilation)

    @staticmethod
    def mistaken(connection: SwitchConnection, compilation: Compilation) -> Mistaken | None:
        """Return how a connection contradicts the inventory of an intent; None if it does not."""
        return mistaken(compilation.intent.inventory, connection.name, connection.channel.datapath_id)

    def recognisable(self) -> list[SwitchConnection]:
        """Return the connections that do not contradict the inventory, whether it names them or not."""
        return [one for one in self._connections.values() if self.mistaken(one, self._target()) is None]

    def refusal(self, name: str, compilation: Compilation) -> str | None:
        """Return why a switch of an intent is refused; None if it is let in, or has not come of late."""
        connection = self._connections.get(name)
        own = None if connection is None else self.mistaken(connection, compilation)
        if connection is not None and own is None:
            return connection.unfit
        there = (self.mistaken(one, compilation) for one in self._connections.values())
        why = next((one.reason for one in there if one is not None and one.switch == name), self._admission.why(name))
        return why or (own.reason if own else None)  # with the id of another switch, the reason is noted for that one

    def _absence(self, name: str, compilation: Compilation) -> str | None:
        """Return why a switch of an intent cannot be reached; None if it can."""
        connection, why = self._connections.get(name), self.refusal(name, compilation)
        if connection is not None and self.mistaken(connection, compilation) is None:
            return why and f"switch {name} was refused, because {why}"
        return f"switch {name} is not connected" + (f": it was refused, because {why}" if why else "")

    def _turned_away(self, connection: SwitchConnection) -> bool:
        """Close a connection if the switch that it says it is has one already; returns whether that was so.

        Two devices with one certificate would throw each other out for ever.  A switch that comes back at another
        address is let in once its old connection is found dead.
        """
        name, channel = connection.name, connection.channel
        older, wrong = self._connections.get(name), self.mistaken(connection, self._target())
        if older is None or self.mistaken(older, self._target()) is not None:
            return False
        if wrong is not None:
            reason, missing = wrong.reason, wrong.switch
        elif far(older) != far(connection):
            reason = f"another device is connected with its certificate, {older.channel.address}; give it its own"
            reason, missing = f"{reason}: `odysseyctl ca issue switch NAME --out DIR`, not {name}", None
        else:
            return False
        self._admission.refuse(channel.address, reason, missing)
        channel.close(reason)
        return True

    async def _recognised(self, connection: SwitchConnection) -> bool:
        """Tell whether a connection is the switch that it says it is.

        If not, it is not used, but stays for a while: the next inventory may say that it is right.  Then it is closed,
        for the switch may have another certificate by now.
        """
        if (wrong := self.mistaken(connection, self._target())) is None:
            return True
        self._admission.refuse(connection.channel.address, wrong.reason, wrong.switch)
        with contextlib.suppress(TimeoutError):
            async with asyncio.timeout(STRANGER_SECONDS):
                await connection.channel.closed()
                return False
        if self.mistaken(connection, self._target()) is None:
            return True
        connection.channel.close(wrong.reason)
        return False


def far(connection: SwitchConnection) -> str:
    """Return where a switch connects from, without the port."""
    return connection.channel.address.rpartition(":")[0]

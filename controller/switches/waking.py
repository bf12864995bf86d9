# SPDX-License-Identifier: AGPL-3.0-or-later
"""Holds the first packets to a service without members, asks for a node, and gives them back once one is admitted.

Who may wake a network is decided by the tables (``docs/fabric.md``, "Waking").  A frame that is given back enters at
its own port again and passes all of them, so holding it grants nothing.
"""

from __future__ import annotations

import asyncio
import logging
import math
import time
from collections import deque
from collections.abc import Callable
from dataclasses import dataclass, field
from functools import partial
from ipaddress import ip_address

from controller.entries.addresses import Address
from controller.entries.flows import ETH_IPV4, ETH_IPV6, ETH_VLAN
from controller.intent.fabric import Intent, SwitchPort
from controller.switches.channel import Channel, ChannelError
from controller.switches.switches import Publish

_log = logging.getLogger(__name__)

#: Frames that wait for one network at one switch; the oldest gives way, and its client sends it again.
HELD_FRAMES = 64
#: An older frame is not given back: its client has sent it again, or has given up.
HELD_SECONDS = 10.0
#: Between two events for a network that stays without members.
REPEAT_SECONDS = 1.0
#: For the caches of the switches to follow their tables, which no barrier waits for: they may still drop the answer.
CACHE_SECONDS = 0.02

#: Source and target address in an untagged frame (RFC 791, 3.1; RFC 8200, 3).
_ADDRESSES = {ETH_IPV4: (slice(26, 30), slice(30, 34)), ETH_IPV6: (slice(22, 38), slice(38, 54))}


@dataclass(frozen=True, slots=True)
class _Held:
    port: int
    frame: bytes
    since: float


@dataclass(frozen=True, eq=False)
class _Waiting:
    """What waits at one connected switch, by network."""

    switch: str
    frames: dict[str, deque[_Held]] = field(default_factory=dict)
    news: asyncio.Event = field(default_factory=asyncio.Event)


class Waker:
    """The first packets of all switches; ``decided`` gives the intent that they are to hold."""

    def __init__(
        self, decided: Callable[[], Intent], leads: Callable[[], bool], publish: Publish,
        clock: Callable[[], float] = time.monotonic,
    ) -> None:
        self._decided = decided
        self._leads = leads
        self._publish = publish
        self._clock = clock
        self._applied = Intent()
        self._waiting: set[_Waiting] = set()
        self._told: dict[str, float] = {}

    def applied(self, intent: Intent) -> None:
        """Take note that every connected switch forwards by an intent: only then can a new member answer."""
        self._applied = intent
        self._told = {network: at for network, at in self._told.items() if _sleeps(intent, network)}
        for waiting in self._waiting:
            if waiting.frames:
                waiting.news.set()

    async def serve(self, name: str, channel: Channel) -> None:
        """Hold the frames of a switch and give them back, until this is cancelled; what waits then is lost."""
        waiting = _Waiting(name)
        if self._applied.inventory is None:  # after a start they hold what the journal does
            self._applied = self._decided()
        for eth_type, (source, target) in _ADDRESSES.items():
            channel.on_packet(eth_type, partial(self._received, waiting, source, target))
        self._waiting.add(waiting)
        try:
            while True:
                await waiting.news.wait()
                waiting.news.clear()
                try:
                    if packets := self._take_due(waiting):
                        await asyncio.sleep(CACHE_SECONDS)
                        await channel.send_packets(packets, inward=True)
                except ChannelError as error:
                    _log.info("%s: first packets are lost, their clients will send them again: %s", name, error)
        finally:
            self._waiting.discard(waiting)

    def _received(self, waiting: _Waiting, source: slice, target: slice, port: int, frame: bytes) -> None:
        if len(frame) < target.stop or not self._leads():
            return
        intent, at, now = self._decided(), SwitchPort(waiting.switch, port), self._clock()
        network = _woken(intent, ip_address(frame[target]))
        if network is None or (sent := _as_sent(intent, at, frame)) is None:
            return
        waiting.frames.setdefault(network, deque(maxlen=HELD_FRAMES)).append(_Held(port, sent, now))
        if not _sleeps(intent, network):
            waiting.news.set()  # it crossed the admission, or the switch's cache is behind its tables
        elif now - self._told.get(network, -math.inf) >= REPEAT_SECONDS:
            self._told[network] = now
            client = str(ip_address(frame[source]))
            self._publish("switch.wanted", {"network": network, "switch": at.switch, "port": port, "client": client})

    def _take_due(self, waiting: _Waiting) -> list[tuple[int, bytes]]:
        """Take the frames of networks that sleep no more; where the service has gone, the tables drop them."""
        intents, oldest = (self._applied, self._decided()), self._clock() - HELD_SECONDS
        due = [network for network in waiting.frames if not any(_sleeps(one, network) for one in intents)]
        return [(one.port, one.frame) for network in due for one in waiting.frames.pop(network) if one.since >= oldest]


def _sleeps(intent: Intent, network: str) -> bool:
    return network in intent.services and intent.services[network].sleeps


def _woken(intent: Intent, address: Address) -> str | None:
    """Return the network that connections to an address wake."""
    services = intent.services.values()
    return next((one.network for one in services if one.wakes and address in (one.address, one.address6)), None)


def _as_sent(intent: Intent, at: SwitchPort, frame: bytes) -> bytes | None:
    """Return a frame with the VLAN tag that table 0 took from it; None if its sender is no border and no node."""
    assert intent.inventory is not None
    vlans = [border.vlan for border in intent.inventory.borders.values() if at in border.ports]
    if (host := intent.inventory.host_at(at)) is not None:
        if at not in host.tagged:
            return frame
        mac = int.from_bytes(frame[6:12])
        vlans = [intent.networks[one.network].vlan for one in intent.bindings.values() if one.mac == mac]
    if not vlans:
        return None
    return frame if vlans[0] is None else frame[:12] + ETH_VLAN.to_bytes(2) + vlans[0].to_bytes(2) + frame[12:]

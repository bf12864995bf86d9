# SPDX-License-Identifier: AGPL-3.0-or-later
"""What a probe sends to a switch: single changes, packets, questions for roles (OpenFlow 1.3.5, 7.3.4 to 7.3.9)."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from typing import Any, Protocol

from os_ken.ofproto import ofproto_v1_3, ofproto_v1_3_parser

from controller.entries.changes import Change
from controller.openflow.datapath import RepairedDatapath
from controller.switches.channel import ChannelError
from controller.switches.device import Device, Rejection, RoleAnswer

_P, _O = ofproto_v1_3_parser, ofproto_v1_3

_ROLES = {
    _O.OFPCR_ROLE_EQUAL: "equal",
    _O.OFPCR_ROLE_MASTER: "master",
    _O.OFPCR_ROLE_SLAVE: "slave",
    _O.OFPCR_ROLE_NOCHANGE: "unchanged",
}
_NEVER_SET = 2**64 - 1


class Wire(Protocol):
    """What is needed of a channel."""

    @property
    def datapath(self) -> RepairedDatapath: ...

    @property
    def is_open(self) -> bool: ...

    async def ask(self, question: Any) -> list[Any]: ...

    async def tell(self, messages: Sequence[Any]) -> None: ...

    async def attempt(self, changes: Sequence[Change]) -> dict[int, Rejection]: ...

    async def apply_bundle(self, changes: Sequence[Change]) -> None: ...


class OpenFlowDevice(Device):
    """A device behind an OpenFlow channel."""

    def __init__(self, channel: Wire) -> None:
        self._channel = channel
        self._datapath = channel.datapath

    async def tables(self) -> int:
        [answer] = await self._channel.ask(_P.OFPFeaturesRequest(self._datapath))
        return int(answer.n_tables)

    async def attempt(self, changes: Sequence[Change]) -> Mapping[int, Rejection]:
        return await self._channel.attempt(changes)

    async def bundle(self, changes: Sequence[Change]) -> None:
        await self._channel.apply_bundle(changes)

    async def inject(self, port: int, frame: bytes, count: int) -> None:
        through = [_P.OFPActionOutput(_O.OFPP_TABLE)]
        packets = [
            _P.OFPPacketOut(self._datapath, _O.OFP_NO_BUFFER, port, actions=through, data=frame) for _ in range(count)
        ]
        await self._channel.tell(packets)

    async def ask_role(self) -> RoleAnswer:
        return await self._role(_O.OFPCR_ROLE_NOCHANGE, 0)

    async def try_master(self, generation: int) -> RoleAnswer:
        return await self._role(_O.OFPCR_ROLE_MASTER, generation)

    async def _role(self, role: int, generation: int) -> RoleAnswer:
        try:
            [answer] = await self._channel.ask(_P.OFPRoleRequest(self._datapath, role, generation))
        except ChannelError as error:
            if not self._channel.is_open:
                raise
            return RoleAnswer("unchanged", None, str(error))
        heard: int = answer.generation_id
        return RoleAnswer(_ROLES.get(answer.role, str(answer.role)), None if heard == _NEVER_SET else heard)

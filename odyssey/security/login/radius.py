# SPDX-License-Identifier: AGPL-3.0-or-later
"""RADIUS (RFC 2865) with PAP and challenges.

pyrad makes and checks the packets. Its clients cannot tell a reply without Message-Authenticator (RFC 3579, 3.2;
CVE-2024-3596) from none at all, so they are sent here.
"""

from __future__ import annotations

import asyncio
import contextlib
import io
import secrets
import socket
import time
from dataclasses import dataclass

from pyrad import packet
from pyrad.dictionary import Dictionary

from odyssey.security.login.directory import Away, Denied, Directory, Fault, Person, blocking, content, groups_of
from odyssey.security.login.settings import RadiusSettings
from rdmp.endpoints import Endpoint

RESEND_SECONDS = 2.0
DEAD_SECONDS = 600.0
"""A server that failed is tried last, and told of, for so long: it cannot be asked without a person."""
PASSWORD_BYTES = 128
# Numbers of attributes: RFC 2865, section 5; RFC 2869, 5.10 and 5.14.
_USER_NAME, _PASSWORD, _SERVICE_TYPE, _REPLY_MESSAGE, _STATE, _SESSION_TIMEOUT = 1, 2, 6, 18, 24, 27
_CALLING_STATION, _NAS_IDENTIFIER, _PROMPT, _AUTHENTICATOR = 31, 32, 76, 80
_GROUPS = {"FILTER-ID": 11, "CLASS": 25}
_AUTHORIZE_ONLY = (17).to_bytes(4)  # RFC 5176, 3.2
_DICTIONARY = Dictionary(io.StringIO("ATTRIBUTE Message-Authenticator 80 octets\n"))


@dataclass(frozen=True, slots=True)
class Challenge:
    """A further question, such as a one-time code; only the `server` that asked knows its `state`."""

    prompt: str
    echo: bool
    server: Endpoint
    state: tuple[bytes, ...]


@dataclass(frozen=True, slots=True)
class Accepted:
    """A yes, with the groups that came with it, for at most so many `seconds`."""

    groups: tuple[str, ...]
    seconds: float


class Radius(Directory):
    """Each request has a socket of its own, so a forger has to guess its port too."""

    kind = "radius"

    def __init__(self, table: str, settings: RadiusSettings) -> None:
        super().__init__(table, settings.servers, settings.timeout)
        self.settings = settings

    async def authenticate(self, name: str, answer: str, address: str, to: Challenge | None) -> Accepted | Challenge:
        """Try a password, or the answer `to` a challenge, of somebody at `address`. Raises Denied, Away."""
        if len(answer.encode()) > PASSWORD_BYTES:
            raise Denied(f"RADIUS takes no password of more than {PASSWORD_BYTES} bytes")

        async def ask(server: Endpoint) -> Accepted | Challenge:
            request = await self._request(name)
            request[_PASSWORD], request[_CALLING_STATION] = [request.PwCrypt(answer)], [address.encode()]
            if to is not None and to.state:
                request[_STATE] = list(to.state)
            reply = await self._exchange(server, request)
            if reply.code == packet.AccessChallenge:
                echo = reply.get(_PROMPT) == [(1).to_bytes(4)]
                return Challenge(_message(reply) or "Code", echo, server, tuple(reply.get(_STATE, ())))
            return self._accepted(reply)

        return await self._first(ask, [to.server] if to is not None else ())

    async def look_up(self, name: str) -> Person:
        async def ask(server: Endpoint) -> Person:
            request = await self._request(name)
            request[_SERVICE_TYPE] = [_AUTHORIZE_ONLY]
            try:
                return Person(self._accepted(await self._exchange(server, request)).groups, self.kind)
            except Denied as error:
                raise Denied(f"asked with Authorize-Only, {error}") from error

        return await self._first(ask)

    async def check(self) -> None:
        now = time.time()
        self.faults = {server: one for server, one in self.faults.items() if now < one.last + DEAD_SECONDS}
        try:
            await self._request("")
        except Away as error:
            self.faults |= {server: Fault(str(error), now, 0.0) for server in self.servers}

    def _accepted(self, reply: packet.Packet) -> Accepted:
        if reply.code != packet.AccessAccept:  # a reject may carry groups too
            raise Denied("RADIUS rejects it" + (f" ({said})" if (said := _message(reply)) else ""))
        seconds = int.from_bytes(reply.get(_SESSION_TIMEOUT, [b""])[0][:4]) or float("inf")
        return Accepted(groups_of(reply.get(_GROUPS[self.settings.groups], ())), seconds)

    async def _request(self, name: str) -> packet.AuthPacket:
        secret = await blocking(lambda: content(self.settings.secret_file, secret=True))
        request = packet.AuthPacket(
            id=secrets.randbelow(256), secret=secret, authenticator=secrets.token_bytes(16), dict=_DICTIONARY
        )
        request.add_message_authenticator()
        request[_USER_NAME], request[_NAS_IDENTIFIER] = [name.encode()], [b"odyssey"]
        return request

    async def _exchange(self, server: Endpoint, request: packet.AuthPacket) -> packet.Packet:
        """The genuine reply; until it comes the same packet is sent again, which servers know for a repeat."""
        found = await blocking(lambda: socket.getaddrinfo(server.host, server.port, type=socket.SOCK_DGRAM))
        loop, sent = asyncio.get_running_loop(), request.RequestPacket()
        with socket.socket(found[0][0], socket.SOCK_DGRAM) as udp:
            udp.setblocking(False)
            udp.connect(found[0][4])
            while True:
                await loop.sock_sendall(udp, sent)
                with contextlib.suppress(TimeoutError):
                    async with asyncio.timeout(RESEND_SECONDS):
                        while (reply := _genuine(request, await loop.sock_recv(udp, 4096))) is None:
                            await asyncio.sleep(0)  # a flood of forgeries must not stop the rest of odysseyd
                        return self._signed(reply)

    def _signed(self, reply: packet.Packet) -> packet.Packet:
        if self.settings.require_authenticator and _AUTHENTICATOR not in reply:
            text = (
                "the RADIUS server answers without Message-Authenticator, so its answer could be forged. Let it send "
                "one: in FreeRADIUS before 3.2.5 `update reply { &Message-Authenticator := 0x00 }` at the top of "
                f"authorize; if it cannot, set [{self.table}] require_authenticator = false"
            )
            raise Away(text, public=text)
        return reply

    def _reason(self, error: Exception) -> str:
        hint = f"; is this machine a client of it, with the secret in {self.settings.secret_file}?"
        return super()._reason(error) + (hint if isinstance(error, TimeoutError) else "")


def _genuine(request: packet.AuthPacket, data: bytes) -> packet.Packet | None:
    """The reply in a datagram, if whoever made it knows the secret and this request."""
    try:
        reply = request.CreateReply(packet=data)
        return reply if request.VerifyReply(reply, data) else None
    except packet.PacketError:
        return None


def _message(reply: packet.Packet) -> str:
    return " ".join(one.decode(errors="replace") for one in reply.get(_REPLY_MESSAGE, ()))[:1000].strip()

# SPDX-License-Identifier: AGPL-3.0-or-later
"""Questions about roles, and what becomes of a connection whose owner has lost one."""

from __future__ import annotations

import asyncio
import functools
from collections.abc import Callable, Iterator
from dataclasses import asdict, replace

import schemas
from odyssey.api.explaining import Services, needed, reasons, void_services, ways, where
from odyssey.api.method import Answer, Asked, Scope, answers
from odyssey.api.roles import READING_WORD, AccessRole, Allowance, Permission, authorise, permits
from odyssey.model.alarm import Alarm, Severity
from odyssey.security.login.directory import Away, Denied
from odyssey.security.login.realm import Realms
from odyssey.security.sessions import Sessions
from odyssey.services.strict import services as service_calls
from rdmp.roles import ROLES
from rdmp.rpc import RpcError
from rdmp.texts import named, similar
from rdmp.tls import Caller

LOOK_UP_SECONDS = 20.0
_OF_OTHERS = ("call.show", "role.list", "role.explain")
"""Methods that need a role only where they tell of somebody else."""


class People:
    """Everybody may ask about their own rights; those of others tell who works on what."""

    def __init__(
        self, roles: tuple[AccessRole, ...], sessions: Sessions, realms: Realms, methods: Callable[[], Services]
    ) -> None:
        """`methods` are those that odysseyd answers, once it does."""
        self._roles = roles
        self._sessions = sessions
        self._realms = realms
        self._methods = methods

    @functools.cached_property
    def _services(self) -> Services:
        calls = {name: _scope(name, one.path) for name, one in service_calls().items()}
        streams = dict.fromkeys(schemas.document("node-streams")["properties"], "network")
        return {**calls, **streams, **self._methods(), **dict.fromkeys(_OF_OTHERS, "everything")}  # type: ignore[dict-item]

    def check(self, caller: Caller) -> Caller:
        """For the hub's gate: a shell or a subscription was allowed when it began, and must not outlive its role."""
        if caller.groups and caller.certificate is not None:
            now = self._sessions.find("certificate", caller.certificate.serial)
            if now is not None and now.groups != caller.groups:
                after = replace(caller, groups=now.groups)
                if lost := [role.name for role in self._roles if role.held_by(caller) and not role.held_by(after)]:
                    raise RpcError("role_lost", f"{caller.subject} has left the group that held role {named(lost)}")
        return caller

    def alarms(self) -> Iterator[Alarm]:
        """Roles that allow less than their author meant."""
        for role in self._roles:
            for text in void_services(role, self._services):
                remedy = "correct [roles] of odysseyd; odysseyctl role services lists them"
                yield Alarm(Severity.MINOR, f"role/{role.name}", f"role {role.name} allows {text}", remedy)

    @answers("role.list", "itself")
    async def roles(self, asked: Asked) -> Answer:
        """The `caller`, the `roles` that it holds or, if it may, `all`; and the `services` that there are."""
        peer = asked.peer
        every = permits(peer, Permission("role.list"), self._roles)
        roles = [
            {
                "name": role.name, "subjects": role.subjects if every else [held], "heldAs": held or None,
                "allow": [{**asdict(one), "on": where(one)} for one in role.allow],
            }
            for role in self._roles if (held := role.held_by(peer)) or every
        ]  # fmt: skip
        reading = Allowance((READING_WORD,))
        return {
            "caller": {
                "subject": peer.subject, "cluster": peer.cluster, "groups": peer.groups,
                "until": peer.certificate.ends if peer.certificate else None,
            },
            "all": every, "roles": roles,
            "services": [
                {"service": name, "scope": "network" if scope == "node" else scope, "reading": reading.has(name)}
                for name, scope in self._services.items()
            ],
        }  # fmt: skip

    @answers("role.explain", "itself")
    async def explain(self, asked: Asked) -> Answer:
        """Whether a `subject` is `allowed` a `permission`, and the `reasons` in sentences."""
        peer, params = asked.peer, asked.params
        role, _, name = params.get("subject", peer.subject).partition("/")
        name = name.lower() if role == "user" else name
        if (role, name) != (peer.role, peer.name):
            authorise(peer, Permission("role.explain"), self._roles)
        try:
            permission = needed(self._services, *(params.get(key, "") for key in ("service", "platform", "network")))
        except ValueError as error:
            raise RpcError("not_found", str(error)) from error
        try:
            who, said = await self._who(peer, role, name)
        except Denied as error:
            who, said, allowed = Caller(peer.cluster, role, name), [f"{name} cannot sign in: {error}."], False
        else:
            allowed = permits(who, permission, self._roles)
            said += reasons(who, permission, self._services, self._roles)
            if not allowed and permits(peer, Permission("role.list"), self._roles):
                said += ways(permission, self._roles)
        return {
            "subject": who.subject, "groups": who.groups, "permission": str(permission), "allowed": allowed,
            "reasons": said,
        }  # fmt: skip

    async def _who(self, peer: Caller, role: str, name: str) -> tuple[Caller, list[str]]:
        """Somebody as odysseyd would see them now, and from where their groups are known. Raises Denied."""
        who = Caller(peer.cluster, role, name)
        if role not in (*ROLES, "group"):
            raise RpcError("not_found", f"nobody is a {role}{similar(role, [*ROLES, 'group'])}")
        if role != "user":
            return (peer if who.subject == peer.subject else who), []
        sessions = [one for one in self._sessions.current() if one.subject == who.subject]
        if who.subject == peer.subject or sessions:
            groups, source = peer.groups if who.subject == peer.subject else sessions[-1].groups, "the session"
        else:
            realm, own = self._realms.of(name)
            try:
                async with asyncio.timeout(LOOK_UP_SECONDS):
                    person = await realm.known(own)
            except (Away, TimeoutError) as error:
                text = f"{name} is not signed in, and the directory cannot be asked: {str(error) or 'no answer'}"
                raise RpcError("directory_away", text) from error
            if person is None:
                return who, [f"No directory tells the groups of {name} before a sign-in; ask about group/NAME."]
            groups, source = person.groups, "the directory"
        return replace(who, groups=groups), [f"Groups, as {source} has them: {', '.join(groups) or 'none'}."]


def _scope(service: str, path: tuple[str, ...]) -> Scope:
    """That of a service call, by the objects that it names."""
    if "Network" in path:
        return "network"
    return "everything" if service == "setInventory" or path[-1] in ("Host", "Switch") else "platform"

# SPDX-License-Identifier: AGPL-3.0-or-later
"""Who may do what: roles on service, platform and network. Values in, a verdict out."""

from __future__ import annotations

import fnmatch
import shlex
from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass, field, replace
from typing import Any, Protocol

from rdmp.roles import ROLES
from rdmp.rpc import RpcError
from rdmp.tls import Caller

_GROUP = "group"
WEB = "web"
_KINDS = (*(name for name in ROLES if name != WEB), _GROUP)


class Subject(Protocol):
    """Whoever asks; `rdmp.tls.Identity` is one."""

    @property
    def role(self) -> str: ...

    @property
    def name(self) -> str: ...


@dataclass(frozen=True, slots=True)
class Visitor(Caller):
    """A person at the page. One who is `read_only` may do what its roles allow of `READING`, and no more."""

    read_only: bool = field(default=False, compare=False)


@dataclass(frozen=True, slots=True)
class Permission:
    """What is asked for.

    `service` is a service id (`addNode`), an RPC method (`node.list`), a stream into nodes (`exec`) or
    `publish:<topic>`. An empty `platform` or `network` means that the request concerns none; only an allowance for `*`
    covers that.
    """

    service: str
    platform: str = ""
    network: str = ""

    def __str__(self) -> str:
        where = "/".join(part for part in (self.platform, self.network) if part)
        return f"{self.service} on {where}" if where else self.service


@dataclass(frozen=True, slots=True)
class Allowance:
    """Patterns (`*`, `?`) that must all match a permission."""

    services: tuple[str, ...]
    platforms: tuple[str, ...] = ("*",)
    networks: tuple[str, ...] = ("*",)

    def has(self, service: str) -> bool:
        """Whether it allows a service anywhere."""
        return _matches(self.services, service) or (READING_WORD in self.services and _matches(READING, service))

    def covers(self, permission: Permission) -> bool:
        """Whether the permission is among what this allows."""
        return (
            self.has(permission.service)
            and _matches(self.platforms, permission.platform)
            and _matches(self.networks, permission.network)
        )


@dataclass(frozen=True, slots=True)
class AccessRole:
    """A named set of allowances and the subjects (patterns of `<role>/<name>` or `group/<name>`) that hold it."""

    name: str
    subjects: tuple[str, ...]
    allow: tuple[Allowance, ...] = field(default=())

    def held_by(self, subject: Subject) -> str:
        """As whom `subject` has this role, itself or one of its groups; empty if it has not."""
        groups = subject.groups if isinstance(subject, Caller) else ()
        names = ((subject.role, subject.name), *((_GROUP, group) for group in groups))
        return next((f"{kind}/{name}" for kind, name in names if self._names(kind, name)), "")

    def _names(self, kind: str, name: str) -> bool:
        if kind not in ("user", _GROUP):
            return _matches(self.subjects, f"{kind}/{name}")
        # These names are chosen by a directory: `*/*` must not let them in, nor `group/dev-*` those of another realm.
        own = (one for one in self.subjects if one.startswith(f"{kind}/") and ("@" in one) == ("@" in name))
        return _matches((one.lower() if kind == "user" else one for one in own), f"{kind}/{name}")

    @classmethod
    def from_document(cls, name: str, document: Mapping[str, Any]) -> AccessRole:
        """Read `{"subjects": [...], "allow": [{"services": [...], "platforms": [...], "networks": [...]}]}`.

        Left out `platforms` or `networks` mean all. Raises ValueError that names the faulty part.
        """
        if not isinstance(document, Mapping):
            raise ValueError(f"role {name}: found {document!r}, must be a table with subjects and allow")
        if unknown := sorted(set(document) - {"subjects", "allow"}):
            raise ValueError(f"role {name}: unknown field {unknown[0]!r}; allowed are subjects, allow")
        subjects = _patterns(name, "subjects", document.get("subjects"))
        for pattern in subjects:
            if "/" not in pattern:
                raise ValueError(f"role {name}: subject {pattern!r} must look like operator/alice or operator/*")
            if not fnmatch.filter(_KINDS, pattern.partition("/")[0]):
                raise ValueError(f"role {name}: subject {pattern!r} must begin with one of {', '.join(_KINDS)}")
        allow = document.get("allow")
        if not isinstance(allow, list) or not all(isinstance(entry, Mapping) for entry in allow):
            raise ValueError(f"role {name}: allow must be a list of objects")
        return cls(name, subjects, tuple(_allowance(name, entry) for entry in allow))


class Forbidden(RpcError):
    """The subject lacks a permission; the text names both."""

    def __init__(self, subject: Subject, permission: Permission, advice: str = "") -> None:
        why = (
            _barred(subject, permission)
            or advice
            or (
                f"a role must allow service {permission.service!r}"
                + (f", platform {permission.platform!r}" if permission.platform else "")
                + (f", network {permission.network!r}" if permission.network else "")
            )
        )
        if subject.role == "user" and not (advice or _barred(subject, permission)):
            words = permission.service, "/".join(filter(None, (permission.platform, permission.network)))
            why += f"; why not: odysseyctl role explain me {shlex.join(filter(None, words))}"
        super().__init__("forbidden", f"{subject.role}/{subject.name} has no permission for {permission}: {why}")


_TOPICS = {"agent": "node", "controller": "switch"}
"""Of what a participant tells where that is not called like its role."""
_PARTICIPANT = ("participant:*", "publish:participant.*")
READING = (
    "status", "*.list", "*.show", "*.get", "logs", "fabric.*", "switch.flows", "switch.ports", "switch.cabling",
    "netconf.diff", "netconf.backups", "names.check", "event.range", "*.explain", "bus.trace",
    "subscribe:*",
)  # fmt: skip
"""What only looks: `@reading` in the services of a role document stands for it. A probe of a switch is not among it."""
OF_THE_PLATFORM = ("addNetwork",)
"""Calls that name a network and concern all: a new one may name any secret, shared volume and port of its platform."""
READING_WORD = "@reading"

DEFAULT_ROLES: tuple[AccessRole, ...] = (
    AccessRole("operator", ("operator/*",), (Allowance(("*",)),)),
    AccessRole("publisher", ("publisher/*",), (Allowance(("publish:scaling.*",)),)),
    *(
        AccessRole(name, (f"{name}/*",), (Allowance((*_PARTICIPANT, f"publish:{_TOPICS.get(name, name)}.*")),))
        for name, role in ROLES.items() if role.participates
    ),
)  # fmt: skip
"""What holds without any role document. A participant votes and tells what it sees; it asks for no change."""
ROOT = AccessRole("root", ("operator/local:root",), (Allowance(("*",)),))
"""Root at the Unix socket, whatever is configured: no directory and no mistake in `[roles]` locks everybody out."""


def authorise(subject: Subject, permission: Permission, roles: Iterable[AccessRole] = DEFAULT_ROLES) -> None:
    """Return if one of `roles` allows `permission` to `subject`; else raise Forbidden."""
    if not permits(subject, permission, roles):
        raise Forbidden(subject, permission)


def permits(subject: Subject, permission: Permission, roles: Iterable[AccessRole]) -> bool:
    """Whether one of `roles` allows `permission` to `subject`."""
    if _barred(subject, permission):
        return False
    return any(role.held_by(subject) and any(one.covers(permission) for one in role.allow) for role in roles)


def allowances(subject: Subject, service: str, roles: Iterable[AccessRole]) -> list[Allowance]:
    """Those by which `subject` has a service anywhere."""
    return [one for role in roles if role.held_by(subject) for one in role.allow if one.has(service)]


def authorise_node(subject: Subject, permission: Permission, node: str, roles: Sequence[AccessRole]) -> None:
    """As `authorise`; who may not see the node is refused as if there were none, with the true refusal as the cause.

    Where there is none the permission names no platform: to be told which there are needs the service on everything.
    Nodes come and go with each update, so a person who has it somewhere is told of the node, not of a missing role.
    """
    if permits(subject, permission, roles):
        return
    true = Forbidden(subject, permission) if permission.platform else None
    if true and any(permits(subject, replace(permission, service=one), roles) for one in ("node.list", "node.show")):
        raise true
    if subject.role == "user" and allowances(subject, permission.service, roles):
        raise RpcError("not_found", f"there is no node {node} (odysseyctl node ls)") from true
    raise Forbidden(subject, Permission(permission.service)) from true


def _barred(subject: Subject, permission: Permission) -> str:
    """Why no role can give a permission; empty if one could."""
    if subject.role == WEB:
        return "odyssey-web has no rights of its own"
    if isinstance(subject, Visitor) and subject.read_only and not _matches(READING, permission.service):
        return "this session is read-only"
    return ""


def from_the_page(method: str) -> bool:
    """Whether a browser may call a method at all. A stolen cookie makes no token, certificate, export or session."""
    return method == "service.call" or (_matches(READING, method) and not method.startswith("session."))


def roles_from_documents(documents: Mapping[str, Mapping[str, Any]]) -> tuple[AccessRole, ...]:
    """The default roles with those of `documents` (name -> document) added or in their place. Raises ValueError.

    Once a document names any publisher, the default for publishers ends. Roles only add, so a limit beside that default
    would be void; and if it ended only for those who are named, a misspelt name would be free.
    """
    defaults = {role.name: role for role in DEFAULT_ROLES}
    own = {name: AccessRole.from_document(name, document) for name, document in sorted(documents.items())}
    if _matches((subject.partition("/")[0] for role in own.values() for subject in role.subjects), "publisher"):
        del defaults["publisher"]
    return (ROOT, *(defaults | own).values())


def _allowance(role: str, entry: Mapping[str, Any]) -> Allowance:
    unknown = sorted(set(entry) - {"services", "platforms", "networks"})
    if unknown:
        raise ValueError(f"role {role}: unknown field {unknown[0]!r}; allowed are services, platforms, networks")
    return Allowance(
        _patterns(role, "services", entry.get("services")),
        _patterns(role, "platforms", entry.get("platforms", ["*"])),
        _patterns(role, "networks", entry.get("networks", ["*"])),
    )


def _patterns(role: str, field_name: str, value: object) -> tuple[str, ...]:
    if not isinstance(value, list) or not value or not all(isinstance(item, str) and item for item in value):
        raise ValueError(f"role {role}: {field_name} must be a list of at least one name or pattern")
    return tuple(value)


def _matches(patterns: Iterable[str], value: str) -> bool:
    return any(fnmatch.fnmatchcase(value, pattern) for pattern in patterns)

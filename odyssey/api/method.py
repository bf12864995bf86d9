# SPDX-License-Identifier: AGPL-3.0-or-later
"""RPC methods as methods of objects: one signature, and the name and the scope beside each."""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Mapping
from dataclasses import dataclass
from typing import Any, Literal, TypeVar

from rdmp.tls import Caller

Params = Mapping[str, Any]
Answer = Mapping[str, Any]
Progress = Callable[[Params], Awaitable[None]]


@dataclass(frozen=True, slots=True)
class Asked:
    """One call: who makes it, its parameters, and how to tell something before the answer."""

    peer: Caller
    params: Params
    progress: Progress


Method = Callable[[Asked], Awaitable[Answer]]
AnyMethod = TypeVar("AnyMethod", bound=Callable[[Any, Asked], Awaitable[Answer]])
Scope = Literal["everything", "platform", "network", "node", "itself"]
Effect = Literal["reads", "writes", "changes"]


@dataclass(frozen=True, slots=True)
class Rpc:
    """A method by which peers are answered.

    `scope` is what confines the answer, so that whoever may see so much may ask: the parameter `platform`, that and
    `network`, the `node` that is asked about, or nothing. With `itself` the method looks after permissions.
    One that `writes` is refused while the store is away, one that `changes` the cluster during any `Halt`.
    """

    name: str
    scope: Scope = "everything"
    effect: Effect = "reads"


def answers(name: str, scope: Scope = "everything", *, effect: Effect = "reads") -> Callable[[AnyMethod], AnyMethod]:
    """Let a method answer the RPC `name`, whose parameters `schemas/odysseyd-methods.schema.json` has checked."""

    def register(method: AnyMethod) -> AnyMethod:
        method.rpc = Rpc(name, scope, effect)  # type: ignore[attr-defined]
        return method

    return register


def methods_of(part: object) -> dict[Rpc, Method]:
    """The RPC methods of an object."""
    names = (name for name, value in vars(type(part)).items() if hasattr(value, "rpc"))
    return {getattr(part, name).rpc: getattr(part, name) for name in names}

# SPDX-License-Identifier: AGPL-3.0-or-later
"""What makes a class a service class: where it stands, and which of its methods belong to which call."""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import dataclass
from typing import Any, ClassVar, TypeVar

from microesb import microesb

from odyssey.model.snapshot import Snapshot
from odyssey.planning.goals import Goal

Method = TypeVar("Method", bound=Callable[[Any, Snapshot], Goal])


@dataclass(frozen=True, slots=True)
class ServiceMethod:
    """What a service id runs: a method of the object at the end of a path of objects.

    `carries` is the schema of the document that the call brings with it, None if it brings none; the class gives that
    document by `carried()`, as its author knows it. `asks_switches` tells whether the goal depends on which switches
    are connected: only then the controller is asked before. One that is `prompt` makes its goal without the
    `holdings` of hosts, which are asked only if the goal says so.
    """

    id: str
    path: tuple[str, ...] = ()
    method: str = ""
    carries: str | None = None
    asks_switches: bool = False
    prompt: bool = False


def service(
    call: str, *, carries: str | None = None, asks_switches: bool = False, prompt: bool = False
) -> Callable[[Method], Method]:
    """Let the service call `call` run a method, which makes an absolute goal of what the call wishes for.

    The method is pure: it takes the state as it is then, and may run again on a later one. It raises PlanRefused with
    every fault.
    """

    def register(method: Method) -> Method:
        found = ServiceMethod(call, method=method.__name__, carries=carries, asks_switches=asks_switches, prompt=prompt)
        method.service = found  # type: ignore[attr-defined]
        return method

    return register


class ServiceClass(microesb.ClassHandler):
    """Base of the service classes. Its annotations are the properties that a call may set; the schema says more."""

    above: ClassVar[type[ServiceClass] | None] = None
    """The class of the object that holds this one."""

    @classmethod
    def path(cls) -> tuple[str, ...]:
        """The names of the classes from the top to this one."""
        return (*(cls.above.path() if cls.above else ()), cls.__name__)

# SPDX-License-Identifier: AGPL-3.0-or-later
"""Which variables of the shell a project takes: there may be tokens among them, and it may be somebody else's."""

from __future__ import annotations

from collections.abc import Callable, Collection, Sequence

from odyssey.compose.errors import ComposeError
from odyssey.compose.project import Project
from odyssey.compose.variables import Variables

_HARMLESS = (
    "HOME", "PWD", "USER", "UID", "GID", "TZ", "LANG",
    "COMPOSE_FILE", "COMPOSE_PATH_SEPARATOR", "COMPOSE_ENV_FILES", "COMPOSE_PROFILES", "COMPOSE_PROJECT_NAME",
)  # fmt: skip


def taken(
    read: Callable[[Variables], Project], shell: Variables, given: Collection[str], *, secrets: bool
) -> list[str]:
    """The variables of `shell` beside `given` without which the project, or with `secrets` a secret, is another one.

    It is read without them and compared, so none of the many ways to name a variable can be overlooked.
    """

    def outcome(without: Collection[str]) -> str:
        try:
            return _said(read({name: value for name, value in shell.items() if name not in without}), secrets=secrets)
        except ComposeError as error:
            # The fault alone: the hint that is added to it names each variable that is left out here.
            return str(error.__cause__ if isinstance(error.__cause__, ComposeError) else error)

    whole = outcome(())
    needless: set[str] = set()

    def needed(names: Sequence[str]) -> list[str]:
        if outcome(needless.union(names)) == whole:
            needless.update(names)
            return []
        half = len(names) // 2
        return needed(names[:half]) + needed(names[half:]) if half else list(names)

    return needed(sorted(shell.keys() - {*_HARMLESS, *given}))


def _said(project: Project, *, secrets: bool) -> str:
    """All of a project that can reach the cluster."""
    named = [*project.resources["configs"].values(), *(project.resources["secrets"].values() if secrets else ())]
    values = [project.variables.get(one.get("environment", "")) for one in named]
    return repr((project.name, project.services, project.resources, project.inactive, values))

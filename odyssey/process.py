# SPDX-License-Identifier: AGPL-3.0-or-later
"""What odysseyd has whether it leads or not."""

from __future__ import annotations

import asyncio
import contextlib
import functools
import itertools
import ssl
from collections.abc import Callable, Coroutine, Iterable
from dataclasses import dataclass, field
from typing import Any

from prometheus_client import Metric

from odyssey.config import Config
from odyssey.security.revocation import Revocations
from odyssey.state.backups import Backups
from odyssey.state.store import Store
from rdmp.metrics_server import Ask, Post

Work = Callable[[], Coroutine[Any, Any, None]]


@dataclass(frozen=True)
class Process:
    """Lives from the opening of the store to the stop. Parts add themselves to its lists."""

    config: Config
    store: Store
    revocations: Revocations
    parts: list[object] = field(default_factory=list)
    """Objects with `@answers` methods that a standby's socket answers too."""
    metrics: list[Ask] = field(default_factory=list)
    posts: dict[str, Post] = field(default_factory=dict)
    """Webhooks at the metrics port, by path."""
    contexts: list[ssl.SSLContext] = field(default_factory=list)
    """Those that show our certificate."""

    @functools.cached_property
    def backups(self) -> Backups:
        """Those that it writes by itself."""
        return Backups(self.store, self.config.cluster, self.config.state_dir, self.config.store.backups)

    async def figures(self) -> Iterable[Metric]:
        """All metrics."""
        return itertools.chain.from_iterable([await ask() for ask in self.metrics])


def spawn(stack: contextlib.AsyncExitStack, *works: Work) -> None:
    """Run loops until `stack` is closed."""
    for work in works:
        stack.callback(asyncio.create_task(work()).cancel)

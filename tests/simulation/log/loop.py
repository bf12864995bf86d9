# SPDX-License-Identifier: AGPL-3.0-or-later
# mypy: disable-error-code="override"
"""An event loop for one life of a simulated process: its coroutines pause, die and keep time as that process does."""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Coroutine
from typing import Any

from tests.simulation.kernel import Process, Violation

_THREAD_SECONDS = 0.02


class Loop(asyncio.AbstractEventLoop):
    """As much of a loop as tasks, futures, timeouts and `to_thread` need. The kernel runs it."""

    def __init__(self, process: Process) -> None:
        self._process, self._life = process, process.life
        self._fault: BaseException | None = None
        self._coroutines: list[Coroutine[Any, Any, Any]] = []

    def close(self) -> None:
        """End what was under way at the death; left to the garbage collector, that crashes Python 3.11.2."""
        for coroutine in self._coroutines:
            coroutine.close()

    def time(self) -> float:
        return self._process.clock()

    def call_soon(self, callback: Any, *args: Any, context: Any = None) -> asyncio.Handle:
        return self.call_later(0, callback, *args, context=context)

    def call_at(self, when: float, callback: Any, *args: Any, context: Any = None) -> asyncio.TimerHandle:
        return self.call_later(when - self.time(), callback, *args, context=context)

    def call_later(self, delay: float, callback: Any, *args: Any, context: Any = None) -> asyncio.TimerHandle:
        handle = asyncio.TimerHandle(self.time() + delay, callback, args, self, context)
        if not self.is_closed():
            self._process.later(max(0, delay) * self._process.rate, self._run, handle)
        return handle

    def run_in_executor(self, executor: Any, func: Callable[..., Any], *args: Any) -> asyncio.Future[Any]:
        async def work() -> Any:
            await asyncio.sleep(self._process.kernel.around(_THREAD_SECONDS))
            return func(*args)

        return self.create_task(work())

    def create_future(self) -> asyncio.Future[Any]:
        return asyncio.Future(loop=self)

    def create_task(self, coro: Any, **options: Any) -> asyncio.Task[Any]:
        self._coroutines.append(coro)
        return asyncio.Task(coro, loop=self, **options)

    def call_exception_handler(self, context: dict[str, Any]) -> None:
        if "handle" in context:
            self._fault = context["exception"]

    def get_debug(self) -> bool:
        return False

    def is_closed(self) -> bool:
        return self._life != self._process.life

    def _timer_handle_cancelled(self, handle: asyncio.TimerHandle) -> None:
        pass

    def _run(self, handle: asyncio.Handle) -> None:
        if handle.cancelled():
            return
        asyncio._set_running_loop(self)
        try:
            handle._run()
        finally:
            asyncio._set_running_loop(None)
        if isinstance(self._fault, Violation):
            raise self._fault
        if self._fault is not None:
            raise Violation(f"{self._process.name} failed: {self._fault!r}") from self._fault

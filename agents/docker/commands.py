# SPDX-License-Identifier: AGPL-3.0-or-later
"""Commands that run in containers for somebody who may go at any moment, and so may this agent."""

from __future__ import annotations

import asyncio
import contextlib
import json
import logging
import re
import signal
from collections.abc import Mapping
from dataclasses import asdict
from datetime import UTC, datetime
from pathlib import Path
from typing import Any

from agents.attached import Attached, Wish
from agents.docker.deputy import appoint
from agents.docker.engine import DockerEngine, DockerError
from agents.docker.errors import as_node_errors
from agents.docker.processes import Process, hang_up
from agents.docker.wire import Exchange, Request, exchange
from agents.exits import KILLED
from agents.namespace import finished

_POLL = 0.02
"""Seconds before a command is looked at again; each time twice as long, up to _POLL_MAX."""
_POLL_MAX = 0.5
_LOOKS = 20
"""Looks at a container whose command was killed."""
_REFUSED = re.compile(
    rb"(?:OCI runtime exec failed: (?:exec failed: )?(?:unable to start container process: )?|(?=unable to find ))"
    rb"([^\r\n]+?)(?:: unknown)?\r\n"
)
"""What the engine prints where it could not begin a command."""

_log = logging.getLogger(__name__)


class Commands:
    """Begins commands, and ends those that an agent which was killed left behind.

    The engine has no end for a command whose caller has gone, so a file names the process while it runs.
    """

    def __init__(self, engine: DockerEngine, folder: Path, grace: float) -> None:
        """`folder` holds the files; `grace` is the seconds from asking to killing."""
        self._engine = engine
        self._folder = folder
        self._grace = grace
        self._left = sorted(folder.glob("*.json"))

    async def run(self, container: str, wish: Wish) -> Attached:
        """Begin a command in a container. Raises DockerError."""
        what = f"run {wish.command[0]} in container {container}"
        made = await self._engine.run(
            what,
            lambda client: client.exec_create(
                container, list(wish.command), stdin=wish.input, tty=wish.terminal, user=wish.user,
                workdir=wish.folder, environment=dict(wish.environment),
            ),
        )  # fmt: skip
        identity = str(made["Id"])
        request = Request(what, "POST", f"/exec/{identity}/start", body={"Detach": False, "Tty": wish.terminal})
        line = await exchange(self._engine, request)
        return _Command(self._engine, container, identity, line, self._folder, self._grace, reads=wish.input)

    async def end_left(self) -> None:
        """End what runs for callers of an earlier agent."""
        left, self._left = self._left, []
        await asyncio.gather(*(self._end_left(path) for path in left))

    async def _end_left(self, path: Path) -> None:
        with contextlib.suppress(ValueError, TypeError):  # the agent was killed while it wrote
            process = Process(**json.loads(path.read_bytes()))
            if process.runs:
                _log.warning("ending process %d, whose caller left with the agent before", process.pid)
            await hang_up(process, self._grace)
        path.unlink(missing_ok=True)


class _Command(Attached):
    """A command that the engine runs beside a container's own (`docker exec`)."""

    def __init__(
        self, engine: DockerEngine, container: str, identity: str, line: Exchange, folder: Path, grace: float,
        *, reads: bool,
    ) -> None:  # fmt: skip
        self._engine = engine
        self._container = container
        self._identity = identity
        self._line = line
        self._note = folder / f"{identity}.json"
        self._grace = grace
        self._begun = datetime.now(UTC).isoformat()
        self._reads = reads
        self._deputy: asyncio.subprocess.Process | None = None
        self._first = True
        self._refused: str | None = None
        self._process = asyncio.create_task(self._find(), name="process of a command")

    @as_node_errors
    async def read(self) -> bytes:
        data = await self._line.read()
        if self._first and (told := _REFUSED.search(data)) is not None:
            state = await self._state()
            if not state["Running"] and not state["Pid"]:  # the engine says it, in place of the command
                self._refused = told[1].decode("utf-8", "replace")
                return b""
        self._first = False
        return data

    @as_node_errors
    async def write(self, data: bytes) -> None:
        await asyncio.wait([self._process])  # by then it has its deputy
        await self._line.write(data)

    def end(self) -> None:
        self._line.end()

    @as_node_errors
    async def resize(self, rows: int, columns: int) -> None:
        if await asyncio.shield(self._process) is None:
            return
        with contextlib.suppress(DockerError):  # it ends in this moment
            await self._engine.run(
                "resize a terminal", lambda client: client.exec_resize(self._identity, height=rows, width=columns)
            )

    @as_node_errors
    async def signal(self, name: str) -> None:
        if (process := await asyncio.shield(self._process)) is not None:
            await asyncio.to_thread(process.signal, signal.Signals[f"SIG{name}"])

    @as_node_errors
    async def ended(self) -> Mapping[str, Any]:
        if self._refused is not None:
            return {"code": _refusal_code(self._refused), "why": self._refused}
        pause = _POLL
        while True:
            try:
                state = await self._state()
            except DockerError as error:
                if not error.missing:
                    raise
                if await self._ended_below(self._container):
                    return {"code": KILLED, "why": "its container has gone"}
                text = "Docker has lost the command, as it does when it restarts: nobody knows how far that came"
                raise DockerError(f"{text}. The node runs on") from error
            if not state["Running"]:
                break
            await asyncio.sleep(pause)
            pause = min(2 * pause, _POLL_MAX)
        code = state["ExitCode"]
        if code in (None, KILLED) and await self._ended_below(str(state["ContainerID"])):
            return {"code": KILLED, "why": "its container ended"}
        return {"code": KILLED if code is None else code}

    async def close(self) -> None:
        reading = asyncio.create_task(self._discard(), name="last output of a command")
        try:
            await finished(asyncio.create_task(self._end(), name="end of a command"))
        finally:
            reading.cancel()
            self._line.close()  # last: it ends the input, and psql would commit the half that it has

    async def _discard(self) -> None:
        """Else one that prints as it tidies up hangs until it is killed."""
        with contextlib.suppress(DockerError):
            while await self._line.read():
                pass

    async def _end(self) -> None:
        try:
            if (process := await self._process) is not None:
                await hang_up(process, self._grace)
        except DockerError as error:
            _log.warning("cannot tell whether a command still runs: %s", error)
        if self._deputy is not None:
            with contextlib.suppress(ProcessLookupError):
                self._deputy.kill()
            await self._deputy.wait()
        with contextlib.suppress(OSError):  # where none could be written
            self._note.unlink()

    async def _find(self) -> Process | None:
        """Wait until the engine has begun the command; return its process, None if it has ended already."""
        pause = _POLL
        while True:
            state = await self._state()
            if not state["Running"] and (state["ExitCode"] is not None or state["Pid"]):
                return None
            if state["Pid"]:
                process = Process.find(int(state["Pid"]), str(state["ContainerID"]))
                if process is not None:
                    self._write(process)
                    await self._appoint(process)
                return process
            await asyncio.sleep(pause)
            pause = min(2 * pause, _POLL_MAX)

    async def _appoint(self, process: Process) -> None:
        try:
            if self._reads and (connection := self._line.descriptor) >= 0:
                self._deputy = await appoint(process, connection, self._grace)
        except OSError as error:
            _log.warning("if this agent is killed, process %d takes its input for whole: %s", process.pid, error)

    def _write(self, process: Process) -> None:
        try:
            self._note.parent.mkdir(mode=0o700, parents=True, exist_ok=True)
            self._note.write_text(json.dumps(asdict(process)), encoding="ascii")
        except OSError as error:  # on a full disk a command is most needed
            _log.warning("if this agent is killed, nobody ends process %d: %s", process.pid, error)

    async def _state(self) -> Mapping[str, Any]:
        state: Mapping[str, Any] = await self._engine.run(
            "look at a command", lambda client: client.exec_inspect(self._identity)
        )
        return state

    async def _ended_below(self, container: str) -> bool:
        """Whether the container ended since the command began; the engine hears of that a little later."""
        for _ in range(_LOOKS):
            found = await self._engine.inspect(container)
            if found is None or not found["State"]["Running"] or found["State"]["FinishedAt"] > self._begun:
                return True
            await asyncio.sleep(_POLL)
        return False


def _refusal_code(why: str) -> int:
    """What a shell would end with: 127 if there is no such program, 126 if it cannot be run."""
    return 127 if why.startswith("exec: ") and ("not found" in why or "no such file" in why) else 126

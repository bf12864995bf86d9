# SPDX-License-Identifier: AGPL-3.0-or-later
"""A process that ends a command in place of an agent that is killed, before the command sees the end of its input.

The engine takes a connection that closes for that end, and psql would commit the half that it has. So the deputy has
the connection too. It is a shell that waits; only when the agent has gone does it take the memory of Python.
"""

from __future__ import annotations

import asyncio
import os
import sys

from agents.docker.processes import Process, hang_up


async def appoint(process: Process, connection: int, grace: float) -> asyncio.subprocess.Process:
    """Start the deputy for a command; kill it when that is over. Raises OSError."""
    return await asyncio.create_subprocess_exec(
        "/bin/sh", "-c", 'read -r nothing; exec "$@"', "odyssey-deputy", sys.executable, "-Pm", __name__,
        str(process.pid), str(process.began), process.container, str(grace),
        stdin=asyncio.subprocess.PIPE, pass_fds=[connection], start_new_session=True,
        env={"PYTHONPATH": os.pathsep.join(sys.path)},
    )  # fmt: skip


if __name__ == "__main__":
    pid, began, container, seconds = sys.argv[1:]
    asyncio.run(hang_up(Process(int(pid), int(began), container), float(seconds)))

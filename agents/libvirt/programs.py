# SPDX-License-Identifier: AGPL-3.0-or-later
"""Runs the programs of a hypervisor, each with a time limit."""

from __future__ import annotations

import asyncio
import contextlib
import os
from asyncio.subprocess import PIPE

PACKAGES = {"virsh": "libvirt-clients", "qemu-img": "qemu-utils", "ip": "iproute2", "cp": "coreutils"}


class MachineError(Exception):
    """Something about a machine failed; the text says what, why, and what to do."""


async def run(*words: str, timeout: float, given: str = "", called: str = "") -> str:
    """Return what a program prints; it is killed if it is late, or its caller cancelled. Raises MachineError."""
    called = called or " ".join(words)
    try:
        process = await asyncio.create_subprocess_exec(
            *words, stdin=PIPE, stdout=PIPE, stderr=PIPE, env={**os.environ, "LC_ALL": "C"}
        )
    except FileNotFoundError as error:
        raise MachineError(f"the program {words[0]} is missing; run: apt-get install {PACKAGES[words[0]]}") from error
    except OSError as error:
        raise MachineError(f"the program {words[0]} cannot be started: {error}") from error
    try:
        async with asyncio.timeout(timeout):
            printed, said = await process.communicate(given.encode())
    except TimeoutError as error:
        raise MachineError(f"{called}: no answer within {timeout:g} s") from error
    finally:
        if process.returncode is None:
            with contextlib.suppress(ProcessLookupError):
                process.kill()
            await process.wait()
    if process.returncode != 0:
        lines = (line.removeprefix("error: ") for line in said.decode(errors="replace").splitlines() if line.strip())
        raise MachineError(f"{called}: {'; '.join(lines) or f'exit code {process.returncode}'}")
    return printed.decode(errors="replace")

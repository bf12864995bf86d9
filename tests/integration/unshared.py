# SPDX-License-Identifier: AGPL-3.0-or-later
"""A network namespace that ends with its test."""

from __future__ import annotations

import os
import subprocess
from collections.abc import Iterator

import pytest

from agents.namespace import Namespace


def unshared(script: str) -> Iterator[Namespace]:
    """For a fixture: a new namespace in which the shell has run `script`."""
    if os.geteuid() != 0:
        pytest.skip("needs root")
    command = ["unshare", "--net", "sh", "-ec", f"{script}\necho ready; cat"]
    with subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE) as holder:
        assert holder.stdout is not None and holder.stdout.readline() == b"ready\n"
        with Namespace(os.open(f"/proc/{holder.pid}/ns/net", os.O_RDONLY)) as namespace:
            yield namespace

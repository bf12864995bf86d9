# SPDX-License-Identifier: AGPL-3.0-or-later
"""Somebody who types what the pages say, and nothing else."""

from __future__ import annotations

import json
import subprocess
import sys
import time
from collections.abc import Callable, Collection, Iterable, Iterator
from contextlib import contextmanager
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any

from lab.bare.machines import HOSTS, Machines
from lab.shell import LabError, run
from release.packages import PACK_TIMEOUT
from tests.imports import ROOT
from tests.install.pages import Block, sections

ADDRESS = "http://172.16.10.1:8080/"
_CLIENT = f"""
cat > client <<'END'
while [ ! -e enough ]; do
    curl -fsS -m 3 {ADDRESS} >> answers 2>&1 || echo "LOST at $(date +%T)" >> answers
    sleep 0.02
done
END
rm -f enough answers; systemd-run --quiet --collect --unit client --same-dir sh client
"""


@dataclass
class Walker:
    """`desk` is the folder that the desk sees; `make deb` fills it from `sources`, whose pages are read, too."""

    machines: Machines
    desk: Path
    note: Callable[[str], None]
    sources: Path = ROOT
    typed: int = 0
    """Characters, each block counted for every machine."""
    waited: dict[str, float] = field(default_factory=dict)
    """Seconds that the machines took, by heading."""

    def blocks(self, page: str, heading: str) -> list[Block]:
        """Those below the heading that begins so."""
        (found,) = (its for name, its in sections(self.sources / "docs" / page).items() if name.startswith(heading))
        return found

    def install(self, steps: Iterable[int] = range(1, 9), only: Collection[str] | None = None) -> str:
        """Walk steps of install.md; with `only`, as far as they concern these machines. Returns what was printed."""
        return "".join(self.type(self.blocks("install.md", f"{step}. "), f"step {step}", only) for step in steps)

    def type(self, blocks: Iterable[Block], what: str, only: Collection[str] | None = None) -> str:
        """Type blocks. Raises LabError at the first command that fails, and for a question that is not asked."""
        begun, printed = time.monotonic(), ""
        for block in blocks:
            for machine in block.machines:
                if only is None or machine in only or machine == "desk":
                    printed += self._type(machine, block)
                    self.typed += len(block.commands) + len(block.answers)
        self.waited[what] = round(self.waited.get(what, 0) + time.monotonic() - begun, 1)
        self.note(f"{what}: {time.monotonic() - begun:.0f} s")
        return printed

    def _type(self, machine: str, block: Block) -> str:
        if block.commands == "make deb\n":  # the desk of the lab has no way to PyPI
            return self.build()
        printed = self.machines.must(machine, block.commands, block.answers)
        if unasked := [question for question, _ in block.dialogue if question not in printed]:
            raise LabError(f"{machine}: {block.commands.strip()} did not ask {unasked}:\n{printed}")
        return printed

    def build(self) -> str:
        """Do what `make deb` does, with the sources' own builder, unless the desk has their packages."""
        if (made := self.desk / "made-of").exists() and made.read_text(encoding="utf-8") == str(self.sources):
            return ""
        command = [sys.executable, "-m", "release", "deb", "--out", str(self.desk / "dist")]
        printed = run(["env", "-C", str(self.sources), *command], timeout=2 * PACK_TIMEOUT)
        made.write_text(str(self.sources), encoding="utf-8")
        return printed

    def doctor(self, machine: str, arguments: str = "") -> tuple[int, list[dict[str, Any]]]:
        """Exit code and findings."""
        done: subprocess.CompletedProcess[str] = self.machines.type(machine, f"odysseyctl doctor -o json {arguments}")
        try:
            return done.returncode, json.loads(done.stdout)["findings"]
        except ValueError as error:
            raise LabError(f"{machine}: doctor printed no JSON: {done.stdout}") from error

    def containers(self) -> set[str]:
        """Every container of every host, with the moment when its process began."""
        asked = "docker ps -q | xargs -r docker inspect -f '{{.Name}} {{.Id}} {{.State.StartedAt}}'"
        return {line for host in HOSTS for line in self.machines.must(host.name, asked).splitlines()}

    @contextmanager
    def requests(self) -> Iterator[dict[str, Any]]:
        """Let the router ask the platform all the while; afterwards the dictionary has `answered` and `lost`."""
        counted: dict[str, Any] = {}
        self.machines.must("router", _CLIENT)
        try:
            yield counted
        finally:
            ending = "touch enough; while systemctl -q is-active client; do sleep 0.1; done; cat answers"
            lines = self.machines.must("router", ending).splitlines()
            counted["answered"] = sum(line.startswith("hello from hello-web-") for line in lines)
            counted["lost"] = [line for line in lines if line.startswith("LOST")]

# SPDX-License-Identifier: AGPL-3.0-or-later
"""``python -m lab.demo.postgresql``: a database cluster that grows and shrinks while clients write."""

from __future__ import annotations

import asyncio
import json
import os
import sys
import time
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from dataclasses import dataclass, field
from pathlib import Path

import psycopg

from lab import Lab, LabError
from lab.demo import netns, observe, screen
from lab.demo.only import only_user
from lab.demo.report import Truth
from lab.demo.world import World, WorldError, until

ROOT = Path(__file__).resolve().parents[2]
FOLDER = ROOT / "examples" / "postgresql"
PROGRAM = Path(__file__).with_name("writers.py")
ENTRANCE = "172.16.80.1"
NETWORK = "postgresql/db"
FIRST, MOST, LAST = 2, 6, 3
STEADY = 3.0  # s of writing before, between and after the changes
EQUAL = 30.0  # s after the last write within which all nodes have the same rows
LAST_STATEMENT = 20.0  # s for what is on the way when the clients are told to end


@dataclass(frozen=True, slots=True)
class Copy:
    """What one node has: how many rows, a digest of all their columns, and its replication slots."""

    count: int
    digest: str
    slots: int
    active: int


@dataclass
class Written:
    """What clients did in one block, once it has ended; `rows` are the ids that have to be there."""

    statements: int = 0
    failures: list[str] = field(default_factory=list)
    slowest: float = 0.0
    rows: frozenset[str] = frozenset()


class Cluster:
    """The example's platform on a lab, as operators and clients have it."""

    def __init__(self, lab: Lab) -> None:
        self.lab = lab
        self.world = World(lab, json.loads((FOLDER / "platform.json").read_text(encoding="utf-8")))

    @property
    def secrets(self) -> Path:
        """Where the first host has the platform's secrets."""
        return self.lab.settings.directory / self.lab.settings.hosts[0] / "agent" / "secrets" / "postgresql"

    def address(self, host: str) -> str:
        """The connection string of a client."""
        password = (self.secrets / "db-password").read_text(encoding="utf-8").strip()
        return f"host={host} user=app dbname=app password={password}"

    @asynccontextmanager
    async def written(self) -> AsyncIterator[Written]:
        """Clients write for as long as the block goes on."""
        found = Written()
        command = ("nsenter", f"--net={self.lab.netns('edge')}", sys.executable, str(PROGRAM), self.address(ENTRANCE))
        process = await asyncio.create_subprocess_exec(*command, stdout=asyncio.subprocess.PIPE)
        try:
            await asyncio.sleep(STEADY)
            yield found
            await asyncio.sleep(STEADY)
            process.terminate()
            out, _ = await asyncio.wait_for(process.communicate(), LAST_STATEMENT)
        finally:
            if process.returncode is None:
                process.kill()
        told = json.loads(out)
        found.statements, found.failures, found.slowest = told["statements"], told["failures"], told["slowest"]
        found.rows = frozenset(told["rows"])

    async def copies(self) -> dict[str, Copy]:
        """What each admitted node has, asked inside it."""
        names = {node["node"] for node in await self.world.nodes("db", "admitted")}
        running = [item for item in await self.world.containers(inspect=True) if item.role == observe.SANDBOX]
        chosen = {item.node: item.pid for item in running if item.node in names}
        found = await asyncio.gather(*(asyncio.to_thread(self._copy, pid) for pid in chosen.values()))
        return dict(zip(chosen, found, strict=True))

    def _copy(self, pid: int) -> Copy:
        rows = "select count(*), coalesce(md5(string_agg(i::text, ',' order by id)), '') from item i"
        slots = "select count(*), count(*) filter (where active) from pg_replication_slots"

        def look() -> Copy:
            with psycopg.connect(self.address("127.0.0.1"), connect_timeout=5) as connection:
                return Copy(*connection.execute(rows).fetchall()[0], *connection.execute(slots).fetchall()[0])

        return netns.inside(netns.of_pid(pid), look)

    async def missing(self, rows: frozenset[str]) -> frozenset[str]:
        """Which of these rows a node does not have."""
        item = next(item for item in await self.world.containers(inspect=True) if item.node == "postgresql-db-1")

        def look() -> frozenset[str]:
            with psycopg.connect(self.address("127.0.0.1"), connect_timeout=5) as connection:
                return rows - {str(row) for (row,) in connection.execute("select id from item")}

        return await asyncio.to_thread(netns.inside, netns.of_pid(item.pid), look)

    async def equal(self) -> dict[str, Copy]:
        """Wait until all nodes have the same, and each hears of each other one. Raises WorldError."""
        copies: dict[str, Copy] = {}

        async def look() -> bool:
            nonlocal copies
            copies = await self.copies()
            others = len(copies) - 1
            same = len({(copy.count, copy.digest) for copy in copies.values()}) == 1
            return same and all(copy.slots == copy.active == others for copy in copies.values())

        await until(look, EQUAL, lambda: f"the nodes differ: {copies}")
        return copies


async def demonstrate(cluster: Cluster, shown: screen.Screen) -> list[Truth]:
    """Carry it out; returns what is true at the end."""
    lab, world = cluster.lab, cluster.world
    shown.begin("Bring up the lab, and build PostgreSQL 18 into an image")
    await asyncio.to_thread(lab.down, progress=shown.note)
    await asyncio.to_thread(lab.up, shown.note)
    await asyncio.to_thread(lab.images, FOLDER / "images", shown.note)
    await world.settled()
    shown.end("")
    shown.begin(f"Apply examples/postgresql/platform.json: {FIRST} nodes that all take writes")
    await world.ctl("platform", "apply", str(FOLDER / "platform.json"), note=shown.note)
    shown.end("")
    seconds: dict[int, float] = {}
    async with cluster.written() as written:
        for count in (MOST, LAST):
            shown.begin(f"Scale to {count} nodes while eight clients insert, update and delete")
            begun = time.monotonic()
            await world.ctl("network", "scale", NETWORK, str(count), note=shown.note, timeout=600)
            seconds[count] = time.monotonic() - begun
            shown.end("")
            await asyncio.sleep(STEADY)
    shown.begin("Compare what the nodes have")
    copies = await cluster.equal()
    missing = await cluster.missing(written.rows)
    first = next(iter(copies.values()))
    shown.end(f"{first.count} rows, digest {first.digest}, on {', '.join(sorted(copies))}")
    failed = f"{written.statements} statements, {len(written.failures)} failed, slowest {written.slowest:.2f} s"
    return [
        Truth("No statement failed", not written.failures, "; ".join((failed, *written.failures[:3]))),
        Truth("Nothing is lost", not missing, f"{len(written.rows)} rows were kept, {len(missing)} are missing"),
        Truth("All nodes are equal", len(copies) == LAST and set(copies.values()) == {first}, f"{len(copies)} nodes"),
    ]


def main() -> int:
    """Run it; 0 only if all of it held, 255 if it could not begin."""
    if os.geteuid() != 0:
        print("demo: it makes network namespaces and starts Docker engines, so it needs root", file=sys.stderr)
        return 255
    lab, keep = Lab(), os.environ.get("DEMO_KEEP", "") not in ("", "0")
    with only_user(lab.settings), screen.make(5) as shown:
        try:
            truths = asyncio.run(demonstrate(Cluster(lab), shown))
        except (LabError, WorldError, psycopg.Error, OSError, TimeoutError) as error:
            shown.end("", (str(error) or type(error).__name__, f"logs: {lab.settings.directory}/*/*.log"))
            truths = []
        finally:
            if not keep:
                lab.down()
    shown.truths(truths)
    if keep:
        shown.say(NEXT)
    return 0 if truths and all(truth.holds for truth in truths) else 1


NEXT = """
The lab is up. Try:
  .venv/bin/odysseyctl node add postgresql/db            # one more node, with all rows
  .venv/bin/odysseyctl logs postgresql-db-2
  .venv/bin/odysseyctl platform apply examples/etcd/platform.json    # after: odysseyctl lab images examples/etcd/images
  make lab-down"""


if __name__ == "__main__":
    sys.exit(main())

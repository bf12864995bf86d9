# SPDX-License-Identifier: AGPL-3.0-or-later
"""Docker Swarm's side: the same image, limits and hosts, and a script that polls and calls `service scale`."""

from __future__ import annotations

import asyncio
import itertools
import math
import time
from collections.abc import AsyncIterator, Sequence
from contextlib import asynccontextmanager, closing, suppress
from pathlib import Path
from typing import Any

from docker.errors import NotFound
from docker.types import EndpointSpec, Mount, Resources, ServiceMode

from agents.metrics.cgroup import Cgroup, folders
from lab import Lab, LabError
from lab.demo import netns
from lab.demo.load import Load
from lab.shell import wait_until
from tests.accept.scaling import CPUS, PATIENCE, PORT, rate
from tests.bench.scaling import many
from tests.bench.scaling.subjects import MOST, TARGET, Subject
from tests.bench.update.swarm import LIMIT, NETWORK, SERVICE, Swarm

MEAN = 0.5
"""Seconds over which the processor is measured, as by our agents."""
LATE = 3.0  # s by which the script may fall behind its period; else the comparison would be unfair
LOOK = 0.1  # s between two questions whether all tasks run
NANO = 10**9
CHECK = f"""
    test -e /dev/shm/passed && exec sleep 600
    until case "$(cat /proc/net/tcp6 /proc/net/tcp)" in *":{PORT:04X} "*) ;; *) false;; esac; do sleep 0.1; done
    : > /dev/shm/passed
"""
HEALTH = {"Test": ["CMD-SHELL", CHECK], "Interval": NANO // 5, "Timeout": 3600 * NANO}
"""Without a check Swarm names a task before it listens. Each one costs an exec, and engines before version 25 have no
interval of their own for the start. So the first check waits for the socket, and the later ones sleep."""


def decide(count: int, looks: Sequence[tuple[float, float]], down_after: float) -> int:
    """Our rule for a script, from the time and the summed percent of each look. To grow, the last look is enough."""
    asked = [math.ceil(percent / TARGET) for at, percent in looks if at > looks[-1][0] - down_after]
    return min(MOST, max(1, asked[-1], min(count, max(asked))))


class Tasks(Swarm):
    """A swarm, formed at once. `client` is a container that only lends its network and its resolver to the load."""

    def __init__(self, lab: Lab, folder: Path) -> None:
        super().__init__(lab)
        self._form()
        self._file = folder / "empty.json"
        self._file.write_text("{}", encoding="utf-8")
        self._file.chmod(0o644)
        client = self._manager.containers.run(many.IMAGE, entrypoint="sleep infinity", network=NETWORK, detach=True)
        self.client = self._manager.api.inspect_container(client.id)

    def create(self, count: int, cpus: float, **more: Any) -> None:
        """Make the service anew, and wait until its tasks run."""
        with suppress(NotFound):
            self._service().remove()
        self.settle(0)
        files = ("/run/secrets/db-password", "/run/odyssey/neighbours.json")
        self._manager.services.create(
            many.IMAGE, name=SERVICE, networks=[NETWORK], mode=ServiceMode("replicated", count),
            endpoint_spec=EndpointSpec(mode="dnsrr"), stop_grace_period=20 * NANO,
            resources=Resources(cpu_limit=int(cpus * NANO), mem_limit=many.MEMORY_MIB << 20),
            mounts=[Mount(file, str(self._file), "bind", read_only=True) for file in files], **more,
        )  # fmt: skip
        self.settle(count)

    def scale(self, count: int) -> None:
        """`docker service scale --detach`."""
        self._service().scale(count)

    def settle(self, count: int) -> None:
        """Wait until there are so many tasks and no other containers. Raises LabError."""
        wait_until(lambda: len(self._containers()) == self.serving() == count, LIMIT, f"Swarm runs {count} tasks")

    def serving(self) -> int:
        """The tasks that are healthy and shall stay."""
        return len(self._running())

    def percent(self) -> float:
        """`cpuPercent` of the next `MEAN` seconds, summed over the healthy tasks."""
        before = self._used()
        time.sleep(MEAN)
        pairs = [(before[name], after) for name, after in self._used().items() if name in before]
        return 100 / CPUS * sum(max(0, new - old) / (end - begin) for (begin, old), (end, new) in pairs)

    async def at_once(self, count: int) -> float:
        """As `many.measure`: seconds until so many more programs answer HTTP. No health check costs Swarm time."""
        standing = len(self._clients)
        await asyncio.to_thread(self.create, standing, many.CPUS)
        await self._answer(standing)
        begun = time.monotonic()
        self.scale(standing + count)
        await self._answer(standing + count)
        return time.monotonic() - begun

    async def _answer(self, count: int) -> None:
        answered = set[str]()
        async with asyncio.timeout(LIMIT):
            while len(answered) < count:
                await asyncio.sleep(LOOK)
                for api, name in self._containers():
                    if name not in answered:
                        await many.answers(api.inspect_container(name)["State"]["Pid"])
                        answered.add(name)

    def _containers(self, **filters: str) -> list[tuple[Any, str]]:
        filters["label"] = f"com.docker.swarm.service.name={SERVICE}"
        return [(one.api, item["Id"]) for one in self._clients.values() for item in one.api.containers(filters=filters)]

    def _used(self) -> dict[str, tuple[float, float]]:
        """When each cgroup was read, and its processor seconds. Docker's own `stats` take a second for each task."""
        found, mounts = {}, Path("/proc/self/mountinfo").read_text(encoding="utf-8")
        for api, name in self._containers(health="healthy"):
            with suppress(NotFound, OSError, LookupError):  # gone since it was listed
                member = Path(f"/proc/{api.inspect_container(name)['State']['Pid']}/cgroup").read_text(encoding="utf-8")
                with closing(Cgroup(folders(member, mounts, name))) as cgroup:
                    found[name] = time.monotonic(), cgroup.cpu()
        return found


class _OverlayLoad(Load):
    """Asks Swarm's DNS for each request, and takes the tasks in turn, as ipvs would."""

    def __init__(self, client: Any, percent: float) -> None:
        namespace, urls = netns.of_pid(client["State"]["Pid"]), [f"http://tasks.{SERVICE}:{PORT}/work"]
        super().__init__(namespace, urls, rate=rate(percent), timeout=PATIENCE, fields=["node"], timed=True)
        script = 'mount --bind "$0" /etc/resolv.conf && exec "$@" --in-turn'
        self._command = ["unshare", "--mount", "sh", "-c", script, client["ResolvConfPath"], *self._command]


class Polled(Subject):
    """The service, with a script that looks every `period` seconds."""

    def __init__(self, lab: Lab, tasks: Tasks, period: float, down_after: float) -> None:
        super().__init__(lab)
        self._tasks = tasks
        self._period = period
        self._down_after = down_after

    def load(self, percent: float) -> Load:
        return _OverlayLoad(self._tasks.client, percent)

    async def scale(self, count: int) -> None:
        await asyncio.to_thread(self._tasks.scale, count)

    async def rest(self) -> None:
        await self.scale(1)
        await asyncio.to_thread(self._tasks.settle, 1)

    @asynccontextmanager
    async def automatic(self, rise: float, luck: float) -> AsyncIterator[None]:
        polling = asyncio.create_task(self._poll(rise + luck * self._period))
        try:
            yield
        finally:
            polling.cancel()
            with suppress(asyncio.CancelledError):
                await polling

    async def serving(self) -> int:
        return await asyncio.to_thread(self._tasks.serving)

    async def _poll(self, first: float) -> None:
        count, looks = 1, []
        for due in itertools.count(first, self._period):
            await asyncio.sleep(due - MEAN - time.time())
            looks.append((due, await asyncio.to_thread(self._tasks.percent)))
            if time.time() - due > LATE:
                raise LabError(f"Swarm's script is more than {LATE:g} s late; measure on a quieter machine")
            if (wanted := decide(count, looks, self._down_after)) != count:
                await self.scale(count := wanted)

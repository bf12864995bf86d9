# SPDX-License-Identifier: AGPL-3.0-or-later
"""The same with Docker Swarm, on the same engines and hosts.

Swarm refuses engines with `live-restore`. Kernels without ipvs have no address for a service: its clients ask the DNS
for `tasks.web` anew for each connection, from a container on the same overlay network.
"""

from __future__ import annotations

import json
import time
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Any

import docker
from docker.types import EndpointSpec, Mount, Resources, RestartPolicy, ServiceMode, UpdateConfig

from lab import Lab
from lab.demo.load import PROGRAM
from lab.engines import Dockerd
from lab.shell import wait_until
from tests.bench.update.load import AT_ONCE, CALM, KEPT, NODES, RATE, Result, result
from tests.e2e.cases.images import WEB

LIMIT = 180.0  # s
NETWORK, SERVICE = "bench", "web"
LOST = "h2"


def hand_over(lab: Lab) -> None:
    """End Odyssey's cluster, and start the same hosts as Swarm needs them. The lab has to be wiped afterwards."""
    lab.down()
    lab.engines = {host: Dockerd(lab.settings, host, live_restore=False) for host in lab.settings.hosts}
    lab.infrastructure_up()
    lab.images()


class Swarm:
    """A manager on the first host, and workers on the others."""

    def __init__(self, lab: Lab) -> None:
        self._lab = lab
        self._clients = {host: docker.DockerClient(f"unix://{lab.docker_socket(host)}") for host in lab.settings.hosts}
        self._manager = next(iter(self._clients.values()))
        self._dead: set[str] = set()

    def measure(self) -> list[Result]:
        """Updates in both orders, then a host without power."""
        self._form()
        found: list[Result] = []
        for order in ("stop-first", "start-first"):
            self._create(order)
            with self._measured(f"Docker Swarm, {order}: update", found):
                self._service().force_update()
                wait_until(self._updated, LIMIT, f"Swarm has updated {order}")
            if order == "stop-first":
                self._service().remove()
                wait_until(lambda: not self._running(), LIMIT, "the first service is gone")
        dead = self._clients[LOST].info()["Swarm"]["NodeID"]
        with self._measured("Docker Swarm: host lost", found):
            self._lab.poweroff(LOST)
            self._dead.add(dead)
            wait_until(lambda: len(self._running()) == NODES, LIMIT, "all tasks run again")
        return found

    def _form(self) -> None:
        addresses = {host: self._lab.settings.management_address(host) for host in self._clients}
        first = next(iter(addresses))
        self._manager.swarm.init(advertise_addr=addresses[first], listen_addr=f"{addresses[first]}:2377")
        token = self._manager.swarm.attrs["JoinTokens"]["Worker"]
        for host, client in self._clients.items():
            if host != first:
                client.swarm.join([f"{addresses[first]}:2377"], token, advertise_addr=addresses[host])
        self._manager.networks.create(NETWORK, driver="overlay", attachable=True)

    def _create(self, order: str) -> None:
        self._manager.services.create(
            WEB, name=SERVICE, networks=[NETWORK], mode=ServiceMode("replicated", NODES),
            endpoint_spec=EndpointSpec(mode="dnsrr"), restart_policy=RestartPolicy("any"),
            resources=Resources(cpu_reservation=100_000_000, mem_reservation=64 << 20),
            update_config=UpdateConfig(parallelism=AT_ONCE, delay=0, order=order),
        )  # fmt: skip
        wait_until(lambda: len(self._running()) == NODES, LIMIT, "all tasks run")

    def _service(self) -> Any:
        return self._manager.services.get(SERVICE)

    def _running(self) -> list[Any]:
        """Tasks that run on hosts that live; the manager does not know at once which do."""
        services = self._manager.services.list(filters={"name": SERVICE})
        tasks = [task for service in services for task in service.tasks({"desired-state": "running"})]
        return [task for task in tasks if task["Status"]["State"] == "running" and task.get("NodeID") not in self._dead]

    def _updated(self) -> bool:
        state = self._service().attrs.get("UpdateStatus", {}).get("State")
        return bool(state == "completed")

    @contextmanager
    def _measured(self, name: str, found: list[Result]) -> Iterator[None]:
        clients = [self._client(), self._client("--keep", f"--workers={KEPT}")]
        time.sleep(CALM)
        begun = time.monotonic()
        yield
        seconds = time.monotonic() - begun
        time.sleep(CALM)
        lines: list[dict[str, Any]] = []
        for client in clients:
            client.kill("SIGTERM")
            client.wait(timeout=60)
            lines += [json.loads(line) for line in client.logs(stderr=False).decode().splitlines()]
            client.remove()
        summaries = [one for one in lines if one["kind"] == "summary"]
        found.append(result(name, seconds, summaries, (one["error"] for one in lines if one["kind"] == "failure")))

    def _client(self, *more: str) -> Any:
        program = Path("/traffic.py")
        return self._manager.containers.run(
            WEB, [str(program), f"--rate={RATE}", *more, f"http://tasks.{SERVICE}:8080/"], detach=True,
            entrypoint=["/usr/bin/python3", "-I"], network=NETWORK, stdin_open=True,
            mounts=[Mount(str(program), str(PROGRAM), "bind", read_only=True)],
        )  # fmt: skip

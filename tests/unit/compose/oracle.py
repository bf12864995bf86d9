# SPDX-License-Identifier: AGPL-3.0-or-later
"""Docker's own reading of compose files, for comparison: ``docker-compose config`` of whoever has it.

``micromamba create -y -p DIR -c conda-forge docker-compose`` gives one; ODYSSEY_DOCKER_COMPOSE names it.
"""

from __future__ import annotations

import json
import os
import posixpath
import shutil
import subprocess
from collections.abc import Mapping, Sequence
from pathlib import Path
from typing import Any

from odyssey.compose import Project, shapes

Json = dict[str, Any]


def program() -> list[str] | None:
    """How Compose is called here, None if nobody has it."""
    for name in (os.environ.get("ODYSSEY_DOCKER_COMPOSE", ""), "docker-compose"):
        if found := shutil.which(name):
            return [found]
    docker = shutil.which("docker")
    there = docker and subprocess.run([docker, "compose", "version"], capture_output=True, check=False).returncode == 0
    return [docker, "compose"] if docker and there else None


def config(compose: Sequence[str], files: Sequence[Path], folder: Path, profiles: Sequence[str] = ()) -> Json:
    """What Compose makes of the files, as JSON; `folder` is where it is called."""
    named = [word for file in files for word in ("-f", str(file))] + [f"--profile={one}" for one in profiles]
    command = [*compose, *named, "config", "--format", "json"]
    done = subprocess.run(command, cwd=folder, capture_output=True, text=True, check=True, timeout=60)
    found: Json = json.loads(done.stdout)
    return found


def theirs(config: Mapping[str, Any]) -> Json:
    """The services of Compose's answer in the form in which both are compared."""
    return {name: _plain(service, dollars=True) for name, service in config["services"].items()}


def ours(project: Project, folder: Path) -> Json:
    """The same of what Odyssey read."""
    return {name: _plain(dict(service), folder) for name, service in project.services.items()}


_COMPARED = (
    "image", "command", "entrypoint", "user", "working_dir", "stop_signal", "cap_add", "tmpfs", "restart", "read_only",
    "init", "sysctls", "labels", "hostname", "container_name", "expose",
)  # fmt: skip


def _plain(service: Mapping[str, Any], folder: Path = Path(), *, dollars: bool = False) -> Json:
    def whole(path: str) -> str:
        return posixpath.normpath(folder / path)

    found = {key: service[key] for key in _COMPARED if service.get(key) not in (None, [], {}, "")}
    found["expose"] = sorted(port.removesuffix("/tcp") for port in found.get("expose", ()))
    found["environment"] = {name: text for name, text in service.get("environment", {}).items() if text is not None}
    linked = {link.partition(":")[0]: "service_started" for link in service.get("links", ())}
    found["depends_on"] = linked | {name: how["condition"] for name, how in service.get("depends_on", {}).items()}
    found["networks"] = sorted(service.get("networks") or ([] if "network_mode" in service else ["default"]))
    found["ports"] = sorted(
        [port["target"], port.get("protocol", "tcp"), str(port.get("published", "")), port.get("host_ip", "")]
        for port in service.get("ports", ())
    )
    found["volumes"] = [  # by target: the order of sources depends on where this copy of the files lies
        [one["type"], whole(one["source"]) if one["type"] == "bind" else one.get("source", ""), one["target"],
         str(one.get("read_only", False))]
        for one in sorted(service.get("volumes", ()), key=lambda one: one["target"])
    ]  # fmt: skip
    found["secrets"] = sorted(
        posixpath.join("/run/secrets", one.get("target") or one["source"]) for one in service.get("secrets", ())
    )
    if "build" in service:
        found["build"] = whole(service["build"]["context"])
    if "healthcheck" in service:
        check = service["healthcheck"]
        found["healthcheck"] = {
            key: shapes.seconds(value) if key in ("interval", "timeout", "start_period") else value
            for key, value in check.items()
        }
    found["sysctls"] = {name: shapes.text(value) for name, value in service.get("sysctls", {}).items()}
    found["labels"] = {name: shapes.text(value or "") for name, value in service.get("labels", {}).items()}
    # What Compose prints may be read again, so it doubles each dollar sign.
    loaded: Json = json.loads(json.dumps(found).replace("$$", "$") if dollars else json.dumps(found))
    return loaded

# SPDX-License-Identifier: AGPL-3.0-or-later
"""What the lab does with Docker engines; the only module of the lab that knows docker-py."""

from __future__ import annotations

import json
from collections.abc import Iterable, Iterator, Mapping
from contextlib import contextmanager
from pathlib import Path
from typing import Any

import docker
import requests

from lab.shell import LabError

PING_TIMEOUT, CALL_TIMEOUT = 2.0, 300.0
"""Seconds without a byte after which a call is given up; images take their time."""


class EngineApi:
    """One engine.  All methods raise LabError with the engine's own words."""

    def __init__(self, path: Path) -> None:
        self.path = path

    def ping(self) -> bool:
        """Tell whether the engine answers.  The socket's file says nothing: it may outlive its engine."""
        try:
            with self._client(PING_TIMEOUT) as client:
                return bool(client.ping())
        except LabError:
            return False

    def containers(self) -> list[dict[str, Any]]:
        """All containers, running or not."""
        with self._client() as client:
            found: list[dict[str, Any]] = client.containers(all=True)
            return found

    def clear(self) -> None:
        """Kill and remove all containers and volumes."""
        with self._client() as client:
            for container in client.containers(all=True):
                try:
                    client.remove_container(container["Id"], force=True)
                except docker.errors.APIError as error:
                    if error.status_code not in (404, 409):  # it is gone, or about to
                        raise
            for volume in client.volumes()["Volumes"] or []:
                client.remove_volume(volume["Name"], force=True)

    def image_id(self, reference: str) -> str | None:
        """The id of an image, or None if the engine does not have it."""
        with self._client() as client:
            try:
                return str(client.inspect_image(reference)["Id"])
            except docker.errors.ImageNotFound:
                return None

    def load(self, tar: Path) -> None:
        """Load what `docker save` wrote."""
        with self._client() as client, tar.open("rb") as body:
            self._follow(client.load_image(body, quiet=True))

    def save(self, references: tuple[str, ...], tar: Path) -> None:
        """Write images into one file, as `docker save` does; the file appears when it is complete."""
        part = tar.with_suffix(".part")
        with self._client() as client, part.open("wb") as target:
            # docker-py has a call for one image only, but is a session of requests.
            url, names = f"{client.base_url}/v{client.api_version}/images/get", {"names": references}
            with client.get(url, params=names, stream=True, timeout=CALL_TIMEOUT) as response:
                try:
                    response.raise_for_status()
                except requests.HTTPError as error:  # it has the status only, not what the engine said
                    docker.errors.create_api_error_from_http_exception(error)
                target.writelines(response.iter_content(1 << 20))
        part.rename(tar)

    def import_rootfs(self, tar: Path, reference: str) -> None:
        """Make an image with one layer from the tar file of a file system."""
        name, _, tag = reference.rpartition(":")
        with self._client() as client:
            self._follow(map(json.loads, client.import_image_from_file(str(tar), name, tag).splitlines()))

    def build(self, context: Path, reference: str, arguments: Mapping[str, str]) -> None:
        """Build an image from the tar file of a context that holds a Dockerfile, with no network.

        `arguments` are the values of the Dockerfile's ARG lines.
        """
        options = {"network_mode": "none", "rm": True, "forcerm": True, "buildargs": dict(arguments)}
        with self._client() as client, context.open("rb") as body:
            self._follow(client.build(fileobj=body, custom_context=True, tag=reference, decode=True, **options))

    def _follow(self, messages: Iterable[Mapping[str, Any]]) -> None:
        """Read the engine's progress messages to their end."""
        said: list[str] = []
        for message in messages:
            if "error" in message:
                raise LabError(f"{self.path}: {message['error']}\n{''.join(said[-20:])}".rstrip())
            said.append(str(message.get("stream", "")))

    @contextmanager
    def _client(self, timeout: float = CALL_TIMEOUT) -> Iterator[Any]:
        """A connection for one piece of work, since engines come and go."""
        try:
            with docker.APIClient(f"unix://{self.path}", "auto", timeout) as client:
                yield client
        except (docker.errors.DockerException, requests.RequestException, OSError) as error:
            raise LabError(f"{self.path}: {error}") from error

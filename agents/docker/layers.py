# SPDX-License-Identifier: AGPL-3.0-or-later
"""Layers that a host has do not travel to it again, although `docker save` writes all of an image.

Whoever needs an image asks for the ids of its layers, and then for the image without so many of the lowest. An engine
that loads it does not miss the file of a layer that it has.
"""

from __future__ import annotations

import asyncio
import contextlib
import json
import posixpath
import tarfile
import weakref
from collections.abc import AsyncIterator, Iterator, Mapping, Sequence
from types import SimpleNamespace
from typing import IO, Any, cast

from agents.docker.engine import DockerEngine, DockerError, require_whole
from agents.exchange import CHUNK, Exchange, Parcel, Source, Tell, Transfer, Unavailable

KIND = "layers"
_MOST = 127
"""Layers of an image."""
Stack = tuple[str, ...]
"""The ids of layers, the lowest first. One is of use only on the same ones below it."""
Files = Sequence[tuple[str, int]]
"""For each layer, the name and size of its file in what `docker save` writes."""


class Layers:
    """What this host has of images that are to come. Raises DockerError and Unavailable."""

    def __init__(self, engine: DockerEngine, exchange: Exchange) -> None:
        self._engine = engine
        self._exchange = exchange
        self._stacks: dict[str, Stack] = {}  # by image
        self._coming: weakref.WeakValueDictionary[Stack, asyncio.Lock] = weakref.WeakValueDictionary()

    @contextlib.asynccontextmanager
    async def turn(self, source: Source, image: str, tell: Tell) -> AsyncIterator[int]:
        """Tell how many layers of an image are here, once no other image is bringing the next one."""
        wanted = await self._ask(source, image, tell)
        here = await self._here(wanted)
        while True:
            async with self._coming.setdefault(wanted[: here + 1] or (image,), asyncio.Lock()):
                before, here = here, await self._here(wanted)
                if here <= before:
                    yield here
                    return

    async def _ask(self, source: Source, image: str, tell: Tell) -> Stack:
        def read(_: Transfer, parcel: Parcel) -> Stack:
            return tuple(next(parcel.chunks, b"").decode(errors="replace").split()[:_MOST])

        try:
            return await self._exchange.receive(source, f"/{KIND}/{image}", read, tell)
        except Unavailable as error:
            if f"there is nothing at /{KIND}/" not in str(error):
                raise
            return ()  # an agent of 0.1.1 hands over whole images only

    async def _here(self, wanted: Stack) -> int:
        if not wanted:
            return 0
        images = await self._engine.run("list images", lambda client: client.images(quiet=True))
        self._stacks = {one: self._stacks.get(one) or stack_of(await self._engine.image(one) or {}) for one in images}
        bases = {stack[:count] for stack in self._stacks.values() for count in range(1, len(stack) + 1)}
        return sum(wanted[:count] in bases for count in range(1, len(wanted) + 1))

    async def require_all(self, image: str) -> None:
        """containerd may have a layer in another packing only: then the image runs, but cannot be handed on."""

        def inspect(client: Any) -> Any:
            url = f"{client.base_url}/v{client.api_version}/images/{image}/json"
            return client.get(url, params={"manifests": 1}, timeout=client.timeout).json()

        found = await self._engine.run(f"inspect image {image[:19]}", inspect)
        require_whole(image[:19], found)
        manifests = found.get("Manifests")  # the classic store has none
        if manifests and not any(one["Available"] for one in manifests if one["Kind"] == "image"):
            raise DockerError(f'containerd has only parts of image {image[:19]}; see "Which Docker" in docs/install.md')


def stack_of(image: Mapping[str, Any]) -> Stack:
    """The layers of an image that was inspected."""
    return tuple((image.get("RootFS") or {}).get("Layers") or ())


def files_of(saved: Iterator[bytes]) -> Files:
    """Read all that our own engine saves, for it tells last which file is which layer. Nothing if it does not tell."""
    stream = cast("IO[bytes]", SimpleNamespace(read=lambda _: next(saved, b"")))
    names, members = [], {}
    try:
        with tarfile.open(fileobj=stream, mode="r|", bufsize=CHUNK) as archive:
            for member in archive:
                members[member.name] = member
                if member.name == "manifest.json" and (file := archive.extractfile(member)):
                    names = json.load(file)[0]["Layers"]
        files = (members[_target(members[name])] for name in names)
        return [(one.name, one.size) for one in files]
    except (tarfile.TarError, ValueError, LookupError, TypeError):
        return ()


def _target(member: tarfile.TarInfo) -> str:
    """Before Docker 25 a layer that an image has twice is a link."""
    return posixpath.normpath(f"{member.name}/../{member.linkname}") if member.issym() else member.name


def spared(files: Files, count: int) -> dict[str, int]:
    """The files, with their sizes, that only the lowest `count` layers need."""
    return dict(set(files[:count]) - set(files[count:]))

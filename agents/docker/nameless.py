# SPDX-License-Identifier: AGPL-3.0-or-later
"""What another host says that `docker save` wrote, packed anew without anything that could name an image.

An engine takes names from three files of an archive, and does not tell all that it took. It gets only headers and lists
that were written here, so it cannot read them otherwise than we did.
"""

from __future__ import annotations

import json
import re
import tarfile
from collections.abc import Callable, Iterator, Mapping
from typing import IO, Any, cast

from agents.exchange import CHUNK, Unavailable

MEMBERS = 10_000
"""Of an archive; an image has at most 127 layers, and up to four members for each."""
SMALL = 1 << 20
"""Bytes that a list may have, and all long headers together."""
_HEX = "[0-9a-f]{64}"
_LAYER = rf"{_HEX}/layer\.tar"
_CONTENT = re.compile(rf"{_LAYER}|{_HEX}\.json|blobs/sha256/{_HEX}|oci-layout")
_LINK = re.compile(rf"{_LAYER} \.\./{_LAYER}")
"""Name and target, of a layer that an image has twice."""
_MALFORMED = (tarfile.TarError, ValueError, LookupError, TypeError, RecursionError)


def nameless(chunks: Iterator[bytes], require_room: Callable[[int], None]) -> Iterator[bytes]:
    """Yield the archive. Raises Unavailable.

    Before each file `require_room` hears how many more bytes the engine needs: for the file, and to unpack all so far.
    """
    source, total = _Source(chunks), 0
    try:
        with tarfile.open(fileobj=cast("IO[bytes]", source), mode="r|", bufsize=CHUNK) as archive:
            for count, member in enumerate(archive):
                if count >= MEMBERS:
                    raise ValueError(f"it has more than {MEMBERS} files")
                if member.size < 0 or member.issparse() or (member.size and not member.isfile()):
                    raise ValueError("a file has not the size that it tells")
                total += member.size
                require_room(total + member.size)
                source.allowed = total + SMALL + 4 * tarfile.BLOCKSIZE * count
                yield from _packed(archive, member)
    except _MALFORMED as error:
        raise Unavailable(f"what came is not an image: {error}") from error
    yield bytes(2 * tarfile.BLOCKSIZE)


def _packed(archive: tarfile.TarFile, member: tarfile.TarInfo) -> Iterator[bytes]:
    ours = tarfile.TarInfo(member.name)
    if member.issym() and _LINK.fullmatch(f"{member.name} {member.linkname}"):
        ours.type, ours.linkname = tarfile.SYMTYPE, member.linkname
        yield ours.tobuf()
    if not member.isfile() or (file := archive.extractfile(member)) is None:
        return
    if member.name in ("manifest.json", "index.json"):
        content = json.dumps(_list(member.name, json.loads(file.read(SMALL)))).encode()
        ours.size = len(content)
        yield ours.tobuf() + content
    elif _CONTENT.fullmatch(member.name):
        ours.size = member.size
        yield ours.tobuf()
        while chunk := file.read(CHUNK):
            yield chunk
    if padding := -ours.size % tarfile.BLOCKSIZE:
        yield bytes(padding)


def _list(name: str, said: Any) -> object:
    """Docker's list of images, or that of the OCI image layout, with only what tells their content."""
    if name == "manifest.json":
        return [_only(one, "Config", "Layers") for one in said]
    manifests = [_only(one, "mediaType", "digest", "size", "platform") for one in said["manifests"] or ()]
    return {**_only(said, "schemaVersion", "mediaType"), "manifests": manifests}


def _only(said: Mapping[str, Any], *keys: str) -> dict[str, Any]:
    return {key: said[key] for key in keys if key in said}


class _Source:
    """The stream as a file, up to the byte that is `allowed`: tarfile keeps headers of any length in memory."""

    def __init__(self, chunks: Iterator[bytes]) -> None:
        self._chunks = chunks
        self._done = 0
        self.allowed = SMALL

    def read(self, _: int) -> bytes:
        if self._done > self.allowed:
            raise ValueError("its headers are too long")
        chunk = next(self._chunks, b"")
        self._done += len(chunk)
        return chunk

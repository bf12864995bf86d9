# SPDX-License-Identifier: AGPL-3.0-or-later
"""JSON documents that the user names on the command line."""

from __future__ import annotations

import base64
import glob
import json
import math
import os
import re
from collections.abc import Iterable, Iterator, Sequence
from pathlib import Path
from typing import Any

import click

from odyssey.cli.app import App
from odyssey.cli.exits import Exit, Failure
from rdmp.texts import decoded
from schemas import json_path

LARGEST = 2 * 1024 * 1024
"""Bytes of a document; an RDMP message holds 4 MiB."""
_STRING_OR_COMMENT = re.compile(r'"(?:[^"\\\n]|\\.)*+"?|//[^\r\n]*')
_NAMED_BY = {"platform": "platform", "inventory": "cluster"}
"""By the kind of a document the field that it must have, and no other kind may."""
_GUARDED = ("/etc", "/proc", "/run", "/var", "/etc/odyssey/ca", "/etc/odyssey/pki", "/etc/odyssey/secrets")


def read_document(app: App, name: str, kind: str) -> dict[str, Any]:
    """The `platform` or `inventory` in the file `name` (`-`: stdin). Raises Failure that names line and column."""
    document = read_json(app, name)
    if not isinstance(document, dict):
        raise Failure(f"{_label(name)} must hold a JSON object, found {type(document).__name__}", Exit.REFUSED)
    kinds = [one for one, field in _NAMED_BY.items() if field in document]
    if kinds and kind not in kinds:
        advice = f"It looks like a document for odysseyctl {kinds[0]} plan and odysseyctl {kinds[0]} apply"
        raise Failure(f'{_label(name)} is no {kind}: it lacks "{_NAMED_BY[kind]}"', Exit.REFUSED, advice=advice)
    return document


def _label(name: str) -> str:
    return "stdin" if name == "-" else name


def read_json(app: App, name: str) -> Any:
    """The JSON value in the file `name` (`-`: stdin). Raises Failure that names line and column."""
    app.documents = True
    label = _label(name)
    try:
        with click.open_file(name, "rb") if name == "-" else Path(name).open("rb") as stream:
            content = stream.read(LARGEST + 1)
    except OSError as error:
        raise Failure(f"cannot read {label}: {error.strerror}", Exit.REFUSED) from error
    if len(content) > LARGEST:
        raise Failure(f"{label} is larger than {LARGEST} bytes", Exit.REFUSED)
    try:
        return json.loads(uncommented(decoded(content)), object_pairs_hook=_unique, parse_float=_finite)
    except json.JSONDecodeError as error:
        where = f"line {error.lineno}, column {error.colno}"
        advice = "odysseyctl platform import reads compose files" if label.endswith((".yaml", ".yml")) else ""
        raise Failure(f"{label} is no JSON: {where}: {error.msg}", Exit.REFUSED, advice=advice) from error
    except (ValueError, RecursionError) as error:
        raise Failure(f"{label} is no JSON: {error}", Exit.REFUSED) from error


def uncommented(text: str) -> str:
    """A text without its comments, each from `//` to the end of its line; all else keeps its line and column."""
    return _STRING_OR_COMMENT.sub(lambda found: "" if found[0].startswith("/") else found[0], text)


def read_platform(app: App, name: str, further: Sequence[Path] = ()) -> dict[str, Any]:
    """A platform document with the contents of the files that it names. Raises Failure."""
    document = read_document(app, name, "platform")
    return with_files(document, Path() if name == "-" else Path(name).parent, further)


def outside(path: Path, places: Iterable[Path]) -> Path | None:
    """Where a path really leads, if to none of `places`: somebody else's document must not fetch its reader's keys.

    Documents are often put or piped in above the folders that have keys. So these count only if they are named.
    """
    try:
        real = Path(os.path.realpath(path, strict=os.path.exists(path)))
    except OSError:  # the kernel follows links beyond PATH_MAX, which nobody can look at (as in CVE-2025-4517)
        return path.absolute()
    guarded = [one for one in map(_real, _guarded()) if real.is_relative_to(one)]
    guarded += [one for one in real.parents if one.name == ".git"]  # the URL of a remote may have a token
    allowed = (place for place in map(_real, places) if all(map(place.is_relative_to, guarded)))
    return None if any(map(real.is_relative_to, allowed)) else real


def _guarded() -> Iterator[str]:
    """Where the machine, the cluster and the person keep keys."""
    yield from _GUARDED
    yield from filter(None, map(os.environ.get, ("ODYSSEYCTL_PKI", "ODYSSEYCTL_CA")))
    if (context := click.get_current_context(silent=True)) and (pki := context.find_root().params.get("pki")):
        yield pki
    for user in {"", os.environ.get("SUDO_USER", "")}:
        yield from glob.glob(os.path.join(glob.escape(os.path.expanduser(f"~{user}")), ".*"))


def _real(path: Path | str) -> Path:
    return Path(os.path.realpath(path))  # unlike `resolve`, it raises nothing at a loop of links


def with_files(document: dict[str, Any], folder: Path, further: Sequence[Path] = ()) -> dict[str, Any]:
    """A platform document in which ``{"from": FILE}`` has become what stands in the file beside it. Raises Failure.

    It may also lie in `further`. Whatever has another form stays as it is: odysseyd tells what is wrong with it.
    """
    found = json.loads(json.dumps(document))
    networks = found.get("networks")
    for key, network in networks.items() if isinstance(networks, dict) else ():
        files = network.get("files") if isinstance(network, dict) else None
        for path, file in files.items() if isinstance(files, dict) else ():
            if isinstance(file, dict) and isinstance(file.get("from"), str) and not {"text", "base64"} & file.keys():
                where = json_path(("networks", key, "files", path, "from"))
                file |= _contents(folder / file.pop("from"), where, (folder, *further))
    return dict(found)


def _contents(file: Path, where: str, places: Sequence[Path]) -> dict[str, str]:
    from odyssey.model.container_rules import FILES_LIMIT  # it brings much that other commands do without

    try:
        if real := outside(file, places):
            text = f"{where}: {real} lies outside the folder of the document, or where keys are kept"
            advice = "If the platform and all who see its document may have it, name it or its folder with --files-from"
            raise Failure(text, Exit.REFUSED, advice=advice)
        if file.exists() and not file.is_file():  # a named pipe would be waited for without end
            raise Failure(f"{where}: {file} is no regular file", Exit.REFUSED)
        with file.open("rb") as stream:
            content = stream.read(FILES_LIMIT + 1)
    except (OSError, ValueError) as error:
        raise Failure(f"{where}: cannot read {file}: {getattr(error, 'strerror', error)}", Exit.REFUSED) from error
    if len(content) > FILES_LIMIT:
        text = f"{where}: {file} is larger than {FILES_LIMIT >> 10} KiB; build it into the image, or use a volume"
        raise Failure(text, Exit.REFUSED)
    try:
        return {"text": content.decode()}
    except UnicodeDecodeError:
        return {"base64": base64.b64encode(content).decode()}


def _finite(text: str) -> float:
    """A number. Raises ValueError where it is larger than any that a program can hold."""
    if math.isinf(value := float(text)):
        raise ValueError(f"the number {text} is too large")
    return value


def _unique(pairs: list[tuple[str, Any]]) -> dict[str, Any]:
    """An object whose keys stand once: of two values JSON readers keep one, seldom the intended one."""
    found: dict[str, Any] = {}
    for key, value in pairs:
        if key in found:
            raise ValueError(f"the key {key!r} stands twice in one object")
        found[key] = value
    return found

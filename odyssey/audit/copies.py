# SPDX-License-Identifier: AGPL-3.0-or-later
"""Copies of the audit log: archives, and the files of a log server."""

from __future__ import annotations

import gzip
import json
import os
import re
import tempfile
import zlib
from collections.abc import Iterable, Iterator, Sequence
from dataclasses import dataclass
from pathlib import Path

from odyssey.audit.verify import parse
from odyssey.state.chain import AuditHead, AuditRow
from rdmp.files import sync_directory

_TITLE = re.compile(r'\{"after": \[(\d{1,16}), "(\w*)"\], "last": \[(\d{1,16}), "(\w*)"\]\}')


@dataclass(frozen=True, slots=True)
class Copy:
    """Rows in order, the head that they follow, and the heads that have to be among them."""

    rows: Sequence[AuditRow]
    start: AuditHead
    marks: dict[AuditHead, str]
    opening: frozenset[AuditRow] = frozenset()
    """The record that is the `start`, which only another copy can prove."""


def write_archive(path: Path, after: AuditHead, last: AuditHead, rows: Iterable[AuditRow]) -> None:
    """Make a new file (0600) that is whole and durable, or none. Raises OSError."""
    with tempfile.NamedTemporaryFile("w", encoding="utf-8", dir=path.parent, prefix=f".{path.name}.") as draft:
        draft.write(json.dumps({"after": after, "last": last}) + "\n")
        draft.writelines(row.text + "\n" for row in rows)
        draft.flush()
        os.fsync(draft.fileno())
        os.link(draft.name, path)  # a rename would replace an older archive
    sync_directory(path.parent)


def read_copy(paths: Iterable[Path]) -> Copy:
    """The records of files, in any order and any number of times. Raises OSError, and ValueError for a file with none.

    Other lines are skipped: a log server has those of other programs, and torn ones. A record that is lost so is a gap.
    """
    rows, starts, marks = set[AuditRow](), list[AuditHead](), dict[AuditHead, str]()
    for path in paths:
        found = set[AuditRow]()
        for text in _objects(path):
            if title := _TITLE.fullmatch(text):
                starts.append(AuditHead(int(title[1]), title[2]))
                marks[AuditHead(int(title[3]), title[4])] = f"the last of {path}"
            elif (record := parse(text)) is not None:
                found.add(AuditRow(int(record["n"]), text))
        if not found:
            raise ValueError(f"{path} holds no audit record")
        rows |= found
    first = min(rows)
    # Where nothing tells the hash before the first record, that record cannot be checked: it is only the start.
    start = min([*starts, AuditHead() if first.n == 1 else AuditHead(first.n, json.loads(first.text)["hash"])])
    later = sorted(row for row in rows if row.n > start.n)
    return Copy(later, start, marks, frozenset(rows.difference(later)))


def _objects(path: Path) -> Iterator[str]:
    """Each line from its first JSON object on."""
    try:
        with gzip.open(path) if path.suffix == ".gz" else path.open("rb") as lines:
            for line in lines:
                if (begin := line.find(b'{"')) >= 0:
                    yield line[begin:].rstrip().decode(errors="replace")
    except (EOFError, zlib.error, gzip.BadGzipFile) as error:
        raise ValueError(f"{path} cannot be unpacked: {error}") from error

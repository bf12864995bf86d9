# SPDX-License-Identifier: AGPL-3.0-or-later
"""`odysseyctl store`: backups, and what follows a restore."""

from __future__ import annotations

from collections.abc import Mapping
from pathlib import Path
from typing import TYPE_CHECKING, Any

import click

from odyssey.cli.app import App, Group
from odyssey.cli.exits import Exit, Failure

if TYPE_CHECKING:
    from rdmp.blocking import BlockingClient

EXPORT_SECONDS = 3600.0


@click.group(cls=Group)
def store() -> None:
    """The store of odysseyd: backup and restore."""


@store.command()
@click.argument("file", type=click.Path(dir_okay=False, readable=False, path_type=Path))
@click.option("--without-audit", is_flag=True, help="Leave out the audit records; works while the database is away.")
def export(app: App, file: Path, without_audit: bool) -> None:
    """Write a backup while everything runs; `odysseyd --import FILE` reads it.

    FILE gets mode 0600, and is replaced only by a whole backup. The socket of a standby answers too.
    """
    from rdmp.files import replacing

    def unwritten(error: OSError) -> Failure:
        return Failure(f"cannot write {file}: {error.strerror}", Exit.FAILED)

    def fetch(client: BlockingClient) -> Mapping[str, Any]:
        def write(piece: Mapping[str, Any]) -> None:
            try:
                draft.write(piece["text"].encode())
            except OSError as error:  # the client would take it for a lost connection
                raise unwritten(error) from error

        with replacing(file.resolve()) as draft:
            return client.call("store.export", {"audit": not without_audit}, timeout=EXPORT_SECONDS, on_progress=write)

    if str(file) == "-" or (file.exists() and not file.is_file()):
        raise click.BadParameter("it must be a regular file", param_hint="FILE")
    with app.session() as session:
        try:
            answer = session.repeating(fetch)
        except OSError as error:
            raise unwritten(error) from error
    app.out.answer({"file": str(file), **answer})
    app.out.line(f"{file}: {answer['bytes']:,} bytes")

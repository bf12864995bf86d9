# SPDX-License-Identifier: AGPL-3.0-or-later
"""`odysseyctl store`: backups, and what follows a restore."""

from __future__ import annotations

import os
from collections.abc import Mapping
from pathlib import Path
from typing import TYPE_CHECKING, Any

import click

from odyssey.cli.app import App, Group
from odyssey.cli.completion import known_names
from odyssey.cli.exits import Exit, Failure, end
from rdmp.texts import named, plural

if TYPE_CHECKING:
    from rdmp.blocking import BlockingClient

SETTLE_SECONDS = 300.0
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

        own_link = file.is_symlink() and file.lstat().st_uid == os.geteuid()  # another's could lead root anywhere
        with replacing(file.resolve() if own_link else file) as draft:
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


_take = click.option(
    "--take", type=click.Choice(["members", "store"]), default="members", show_default=True,
    help="members: what runs is wanted from now on. store: platforms and counts go back to what the store says.",
)  # fmt: skip
_without = click.option(
    "--without", metavar="HOST", multiple=True, shell_complete=known_names("host"),
    help="Do not hear this host (or controller, or netconf); may be repeated.",
)  # fmt: skip


@store.command()
@_take
@_without
def compare(app: App, take: str, without: tuple[str, ...]) -> None:
    """Show how store and members differ, as what `store settle` would change. Exits with 1 if they do."""
    answer = app.ask("store.compare", {"take": take, "without": without}, SETTLE_SECONDS)
    code = Exit.CHANGES if answer["differences"] or answer["unheard"] else Exit.DONE
    app.out.answer(answer, code)
    _show(app, answer)
    end(code)


@store.command()
@_take
@_without
def settle(app: App, take: str, without: tuple[str, ...]) -> None:
    """Bring a restored store and the members together, and let odysseyd decide again. No volume is removed."""
    _show(app, app.answer("store.settle", {"take": take, "without": without}, SETTLE_SECONDS))
    app.out.line("settled")


@store.command()
def doubt(app: App) -> None:
    """Treat the store as restored: nothing is decided until `store settle`.

    For a host that is refused because it knows of changes that the store does not; its word alone halts nothing.
    """
    app.answer("store.doubt")
    app.out.line("the store counts as restored; next: odysseyctl store compare")


def _show(app: App, answer: Mapping[str, Any]) -> None:
    app.out.changes(answer["differences"])
    app.out.line(f"{plural(len(answer['differences']), 'difference')}; heard: {named(answer['heard']) or 'nobody'}")
    for name, why in answer["unheard"].items():
        app.out.line(f"not heard: {name}: {why}", "red")
    for note in answer["notes"]:
        app.out.note(f"note: {note}")

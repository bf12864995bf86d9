# SPDX-License-Identifier: AGPL-3.0-or-later
"""`odysseyctl audit`: who did what, and whether that is still as it was written."""

from __future__ import annotations

from datetime import datetime
from pathlib import Path

import click

from odyssey.cli.app import App, Group
from odyssey.cli.exits import Exit, end
from odyssey.cli.parameters import moment
from odyssey.cli.table import Column

SHOWN = 50
_RESULTS = ("begun", "done", "pending", "failed", "refused", "interrupted")
_RECORDS = (
    Column("N", "n", right=True), Column("TIME", "time", spare=1), Column("SUBJECT", "subject"),
    Column("SERVICE", "service"), Column("ON", "on"), Column("RESULT", "result"), Column("FROM", "address", spare=4),
    Column("CALL", "call", spare=3), Column("TEXT", "text", spare=2),
)  # fmt: skip
_FILE = click.Path(exists=True, dir_okay=False, path_type=Path)


@click.group(cls=Group)
def audit() -> None:
    """The audit log: who did what, and who was refused."""


@audit.command("ls")
@click.option("--subject", metavar="PATTERN", help="Only of this subject: user/alice, operator/*.")
@click.option("--service", metavar="PATTERN", help="Only this service or method: exec, ca.*.")
@click.option("--on", metavar="PATTERN", help="Only what was done to this: shop/app, shop*.")
@click.option("--call", metavar="ID", help="Only this call.")
@click.option("--result", type=click.Choice(_RESULTS), help="Only with this result.")
@click.option("--since", callback=moment, metavar="TIME", help="Begin at this time: 10m (ago), 2h, 2026-12-17T10:00.")
@click.option("--until", callback=moment, metavar="TIME", help="End at this time.")
@click.option(
    "-n", "--last", type=click.IntRange(0, 2**53), metavar="COUNT",
    help=f"So many of the newest; 0: all (default: {SHOWN}, with --since all).",
)  # fmt: skip
def ls(app: App, since: datetime | None, until: datetime | None, last: int | None, **patterns: str | None) -> None:
    """List records, oldest first."""
    from odyssey.cli.auditlog import Log

    if since and until and until < since:
        raise click.UsageError("--until is before --since")
    count = SHOWN if last is None and since is None else last or None
    with app.session() as session:
        found = Log(session).find({key: one for key, one in patterns.items() if one}, since, until, count, app.out.note)
    app.out.answer({"records": found})
    app.out.table(_RECORDS, [{**one, "time": one["time"][:19] + "Z"} for one in found], "no such records")


@audit.command()
@click.argument("files", nargs=-1, type=_FILE, metavar="[FILE]...")
@click.option("--with-store", is_flag=True, help="Check the store too, and that it and the files are one log.")
@click.option("--ca", type=_FILE, help="The CAs to trust, PEM (default: that of the cluster).")
def verify(app: App, files: tuple[Path, ...], with_store: bool, ca: Path | None) -> None:
    """Check that no record was changed or taken out; exit with 1 if one was.

    Each FILE is an archive or what a log server has written; they are checked as one log, without odysseyd.
    """
    from odyssey.cli.auditlog import Log, verify_files
    from odyssey.cli.target import trusted_ca

    if files and not with_store:
        found = verify_files(files, ca or trusted_ca(app.connection))
    else:
        with app.session() as session:
            found = Log(session).verify(files, ca)
    code = Exit.CHANGES if found["faults"] else Exit.DONE
    app.out.answer(found, code)
    app.out.lines((fault, "red") for fault in found["faults"])
    if not found["faults"]:
        signed = f"signed up to {found['signed']}" if found["signed"] else "none is signed yet"
        whole = f"records {found['first']} to {found['last']} are unbroken; {signed}"
        app.out.line(whole if found["first"] else "there are no records")
        if files and not with_store and found["last"] > found["signed"] + 1:
            app.out.note("Anybody could have written the records after that signature; --with-store checks them.")
    end(code)


@audit.command()
@click.argument("file", type=click.Path(dir_okay=False, path_type=Path))
@click.option("--before", callback=moment, metavar="TIME", help="Only up to the last signed head before: 90d (ago).")
@click.option("--damaged", is_flag=True, help="Put all of a damaged log away, as evidence; that ends its alarm.")
def archive(app: App, file: Path, before: datetime | None, damaged: bool) -> None:
    """Move records from the store into a new FILE.

    Nothing is deleted before the file is on disk and the log server has it all.
    """
    from odyssey.cli.auditlog import Log

    if before and damaged:
        raise click.UsageError("--damaged takes the whole log: leave --before out")
    with app.session() as session:
        moved = Log(session).archive(file.absolute(), before, damaged=damaged)
    app.out.answer(moved)
    done = f"records {moved['first']} to {moved['last']} were moved to {file}"
    app.out.line(done if moved["file"] else "no signed head is so old: nothing was moved")

# SPDX-License-Identifier: AGPL-3.0-or-later
"""`odysseyctl ca status`, `ca rotate` and `ca renew`."""

from __future__ import annotations

import time
from collections.abc import Mapping
from pathlib import Path
from typing import TYPE_CHECKING, Any

import click

from odyssey.cli.app import QUESTION_TIMEOUT, App, Command
from odyssey.cli.exits import Exit, Failure, end
from odyssey.cli.parameters import duration
from odyssey.cli.table import Column
from odyssey.cli.text import seconds
from rdmp.endpoints import Endpoint
from rdmp.moment import rfc3339
from rdmp.roles import ROLES
from rdmp.tls import TlsFiles

if TYPE_CHECKING:
    from odyssey.cli.connection import Session

Json = Mapping[str, Any]
LOOK_SECONDS = 0.5
_MEMBERS = (
    Column("WHO", "subject"), Column("ISSUER", "issuer", spare=1), Column("ENDS IN", "left", right=True),
    Column("REMARK", "remark"),
)  # fmt: skip


@click.command(cls=Command)
def status(app: App) -> None:
    """Show which CA is in use, whose certificate ends when, and whom a rotation waits for."""
    told = app.answer("ca.show")
    facts = {key: told[key]["name"] for key in ("current", "next") if told[key]}
    lists = {"waits for": told["waitsFor"], "without": told["without"], "former": told["former"]}
    app.out.fields({"phase": told["phase"], **facts, **{key: ", ".join(one) for key, one in lists.items() if one}})
    rows = [{**one, "left": _left(one["ends"]), "remark": one["lacks"] or one["fault"]} for one in told["members"]]
    app.out.table(_MEMBERS, rows, "nobody is known", "Certificates")


def _left(ends: float | None) -> str | None:
    return seconds(max(0.0, ends - time.time())) if ends else None


@click.command(cls=Command)
@click.option(
    "--next", "folder", type=click.Path(path_type=Path, readable=False), metavar="DIR",
    help="Where every orchestrator has the new CA. Left out: go on with the rotation that is under way.",
)  # fmt: skip
@click.option("--without", multiple=True, metavar="NAME", help="Do not wait for it; it will have to join again.")
@click.option("--now", is_flag=True, help="The key was stolen: shut out all but you and the connected daemons.")
@click.option(
    "--wait", callback=duration, default="30s", show_default=True, metavar="DURATION",
    help="How long to watch; the rotation goes on by itself after that (exit code 6).",
)  # fmt: skip
def rotate(app: App, folder: Path | None, without: tuple[str, ...], now: bool, wait: float) -> None:
    """Replace the CA without an outage: all trust both, all get new certificates, all forget the old one."""
    params = {"without": list(without), "now": now, **({"next": str(folder.absolute())} if folder else {})}
    files, deadline, said = app.connection.target().tls, time.monotonic() + wait, ""
    with app.session() as session:
        told = session.call("ca.rotate", params, timeout=QUESTION_TIMEOUT)
        while True:
            if files is not None and ROLES[files.identity().role].renews != "never":
                _follow(files, session)
            if not told["next"] or time.monotonic() >= deadline:
                break
            if told["waitsFor"] and (text := f"phase {told['phase']}: waits for {', '.join(told['waitsFor'])}") != said:
                app.out.note(said := text)
            time.sleep(LOOK_SECONDS)
            told = session.call("ca.show", {}, timeout=QUESTION_TIMEOUT)
    app.out.answer(told, Exit.PENDING if told["next"] else Exit.DONE)
    if not told["next"]:
        app.out.line(f"the CA is {told['current']['name']}")
        app.out.note("Move its folder to ca_dir at every orchestrator. Whoever was not connected has to join again.")
        return
    for one in told["members"]:
        if one["subject"] in told["waitsFor"]:
            app.out.line(f"{one['subject']} {one['lacks']}")
    app.out.note("It goes on by itself when they have followed, or by `odysseyctl ca rotate --without NAME`.")
    app.out.note("Other operators, publishers and monitors have to run `odysseyctl ca renew` before that.")
    end(Exit.PENDING)


@click.command(cls=Command)
@click.option("--if-due", is_flag=True, help="Only after two thirds of its life, or for a rotation: for a timer.")
@click.option(
    "--enrolment", multiple=True, metavar="HOST:PORT",
    help="Where one that has ended is renewed (default: the port after that of --server).",
)  # fmt: skip
def renew(app: App, if_due: bool, enrolment: tuple[str, ...]) -> None:
    """Renew the certificate in --pki, of an operator, a publisher or a monitor. Daemons do that by themselves."""
    import asyncio  # these take a while to load

    from rdmp.enrolment import enrolment_ports
    from rdmp.renewal import FAILURES, renew_late

    target = app.connection.target()
    if (files := target.tls) is None:
        raise Failure("which certificate? odysseyctl --server HOST:PORT --pki DIR ca renew", Exit.USAGE)
    try:
        before = files.certificate()
        if time.time() >= before.ends:
            ports = [Endpoint.parse(f"tls:{one}") for one in enrolment] or enrolment_ports(target.endpoints)
            asyncio.run(renew_late(files.cert.parent, ports))
    except FAILURES as error:
        raise Failure(f"the certificate was not renewed: {error}", Exit.REFUSED) from error
    with app.session(lambda _: None) as session:  # without the warning that it ends soon
        _follow(files, session, always=not if_due)
    after = files.certificate()
    facts = {"identity": str(after.identity), "renewed": after != before, "issuer": after.issuer}
    app.out.answer({**facts, "ends": after.ends})
    app.out.fields({**facts, "ends": rfc3339(after.ends)})


def _follow(files: TlsFiles, session: Session, *, always: bool = False) -> None:
    """Do once what a daemon does all the time."""
    import asyncio

    from rdmp.renewal import FAILURES, Renewer

    async def call(method: str, params: Json, timeout: float) -> Json:
        return session.call(method, params, timeout=timeout)

    async def once(renewer: Renewer) -> None:
        if await renewer.watch() or always:
            await renewer.renew()
            await renewer.watch()

    try:
        asyncio.run(once(Renewer(files.cert.parent, call)))
    except FAILURES as error:
        raise Failure(f"cannot bring {files.cert.parent} up to date: {error}", Exit.FAILED) from error

# SPDX-License-Identifier: AGPL-3.0-or-later
"""`odysseyctl session`: who is signed in."""

from __future__ import annotations

import time

import click

from odyssey.cli.app import App, Group
from odyssey.cli.completion import known_names
from odyssey.cli.table import Column
from odyssey.cli.text import seconds, since

ID_DIGITS = 12
_SESSIONS = (
    Column("SESSION", "id"),
    Column("SUBJECT", "subject"),
    Column("GROUPS", "groups"),
    Column("KIND", "kind"),
    Column("SOURCE", "source", spare=1),
    Column("ADDRESS", "address", spare=3),
    Column("SINCE", "from", spare=2),
    Column("ENDS IN", "until"),
)


@click.group(cls=Group)
def session() -> None:
    """Sessions: people who are signed in."""


@session.command("ls")
def list_sessions(app: App) -> None:
    """List who is signed in, from where, with which groups and for how long."""
    rows = [
        {
            **one, "id": one["id"][:ID_DIGITS], "kind": one["kind"] + (", read-only" if one["readOnly"] else ""),
            "from": since(one["from"]), "until": seconds(max(0, one["until"] - time.time())),
        }
        for one in app.answer("session.list")["sessions"]
    ]  # fmt: skip
    app.out.table(_SESSIONS, rows, "nobody is signed in")


@session.command()
@click.argument("name", metavar="SESSION|ROLE/NAME", shell_complete=known_names("session"))
def end(app: App, name: str) -> None:
    """End one session, named by the beginning of its id, or all of a person. Their connections end at once."""
    for one in app.answer("session.end", {"session": name})["sessions"]:
        app.out.line(f"ended session {one['id'][:ID_DIGITS]} of {one['subject']}")

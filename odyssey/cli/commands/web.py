# SPDX-License-Identifier: AGPL-3.0-or-later
"""`odysseyctl web`: the way to the page."""

from __future__ import annotations

import click

from odyssey.cli.app import App, Command
from odyssey.cli.text import seconds


@click.command(cls=Command)
@click.option("--read-only", is_flag=True, help="A session that can change nothing: for the screen on the wall.")
def web(app: App, read_only: bool) -> None:
    """Print a link that signs a browser in to the page, as you and with your roles.

    It works once, and for a minute. `odysseyctl session ls` lists who is signed in, and `session end` signs them out.
    """
    answer = app.answer("session.create", {"readOnly": read_only})
    who = answer["subject"] + (", read-only" if read_only else "")
    app.out.note(f"Open this within {seconds(answer['seconds'])}; it signs one browser in as {who}:")
    for link in (answer["link"], *answer["others"]):
        app.out.raw(link)

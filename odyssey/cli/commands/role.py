# SPDX-License-Identifier: AGPL-3.0-or-later
"""`odysseyctl role`: who may do what, and why."""

from __future__ import annotations

import click

from odyssey.cli.app import App, Group
from odyssey.cli.completion import known_names
from odyssey.cli.exits import Exit, end
from odyssey.cli.table import Column

_ROLES = (
    Column("ROLE", "name"), Column("SUBJECTS", "subjects"), Column("SERVICES", "services"), Column("ON", "on"),
    Column("YOURS", "yours", spare=1),
)  # fmt: skip
_SERVICES = (Column("SERVICE", "service"), Column("CAN BE CONFINED TO", "scope"), Column("IN @READING", "reading"))


@click.group(cls=Group)
def role() -> None:
    """Roles: who may do what. They stand in the configuration of odysseyd, under [roles]."""


@role.command("ls")
def list_roles(app: App) -> None:
    """List the roles: all of them if you may see them, else yours."""
    said = app.ask("role.list")
    app.out.answer({key: said[key] for key in ("all", "roles")})
    rows = [{**one, **entry, "yours": bool(one["heldAs"])} for one in said["roles"] for entry in one["allow"] or [{}]]
    app.out.table(_ROLES, rows, f"no role names {said['caller']['subject']}, or one of its groups")


@role.command()
def services(app: App) -> None:
    """List what a role can allow, besides publish:TOPIC and subscribe:TOPIC."""
    found = sorted(app.ask("role.list")["services"], key=lambda one: (one["reading"], one["service"]))
    app.out.answer({"services": found})
    rows = [{**one, "scope": None if one["scope"] == "everything" else f"a {one['scope']}"} for one in found]
    app.out.table(_SERVICES, rows, "there is no service")


@role.command()
@click.argument("who")
@click.argument("service", shell_complete=known_names("service"))
@click.argument("on", metavar="[PLATFORM[/NETWORK]]", default="", shell_complete=known_names("platform", "network"))
def explain(app: App, who: str, service: str, on: str) -> None:
    """Tell whether WHO may use SERVICE on a platform, a network or a node, and why; exits with 1 if not.

    WHO is `me`, the NAME of a person, group/NAME or ROLE/NAME. The directory is asked about one who is not signed in.
    `odysseyctl role services` lists the services.
    """
    platform, _, network = on.partition("/")
    if "/" in network or (on and not platform) or "*" in on:
        raise click.BadParameter(f"{on!r} must be PLATFORM or PLATFORM/NETWORK; leave it out for all")
    subject = None if who == "me" else who if "/" in who else f"user/{who}"
    params = {"subject": subject, "service": service, "platform": platform or None, "network": network or None}
    said = app.ask("role.explain", params)
    code = Exit.DONE if said["allowed"] else Exit.CHANGES
    app.out.answer(said, code)
    verdict, colour = ("Yes: {} may use {}.", "green") if said["allowed"] else ("No: {} may not use {}.", "red")
    app.out.line(verdict.format(said["subject"], said["permission"]), colour)
    app.out.lines((f"  {one}", None) for one in said["reasons"])
    end(code)

# SPDX-License-Identifier: AGPL-3.0-or-later
"""`odysseyctl names`: the cluster's names in DNS."""

from __future__ import annotations

import json
from collections.abc import Mapping, Sequence
from typing import TYPE_CHECKING, Any

import click

from odyssey.cli.alarmview import FINDING_COLOURS, labelled
from odyssey.cli.app import App, Group, PlanCommand
from odyssey.cli.completion import known_names
from odyssey.cli.exits import Exit, Failure, end
from odyssey.cli.output import WIDE, Output
from odyssey.cli.table import Column
from rdmp.texts import named

if TYPE_CHECKING:
    from odyssey.machine.nameserver import Trust
    from odyssey.machine.nameserver_files import Site

CHECK_TIMEOUT = 150.0
"""Seconds until all clients were asked for; odysseyd's own limits end it before."""
_SETS = (
    Column("NAME", "name"), Column("TYPE", "type"), Column("VIEW", "view"), Column("STATE", "state"),
    Column("SHOULD BE", "wanted"), Column("IS", "found", spare=1),
)  # fmt: skip
_ANSWERS = (
    Column("NAME", "name"), Column("TYPE", "type"), Column("CLIENT", "client", spare=2), Column("VIEW", "view"),
    Column("IS TOLD", "told"), Column("SHOULD BE", "wanted", spare=1),
)  # fmt: skip
_TYPES = ("A", "AAAA", "SRV", "PTR", "SOA", "NS", "CNAME", "MX", "TXT")
Json = Mapping[str, Any]


@click.group(cls=Group)
def names() -> None:
    """Names of nodes, networks, hosts and switches in DNS: signed zones, DNS over TLS."""


@names.command("ls")
@click.argument("text", required=False)
@click.option("--view", type=click.Choice(("inside", "outside")), help="Only what these clients are told.")
def list_sets(app: App, text: str | None, view: str | None) -> None:
    """List the record sets that there should be, and those that PowerDNS has now; with TEXT, those that contain it.

    STATE is ok, missing, differs, stale (wanted no more), foreign (somebody else's, which stays), hidden (by a foreign
    zone, NS or DNAME above it), changing or unknown.
    """
    answer = app.ask("names.list")
    rows = [
        one for one in answer["sets"] if view in (None, one["view"])
        and any((text or "").lower() in word for word in (one["name"], *(one["wanted"] or ()), *(one["found"] or ())))
    ]  # fmt: skip
    app.out.answer({**answer, "sets": rows})
    shown = [
        {
            **one, "name": one["name"].removesuffix(f".{answer['zone']}"), "wanted": _some(app.out, one["wanted"]),
            "found": "the same" if one["state"] == "ok" else _some(app.out, one["found"]),
        }
        for one in rows
    ]  # fmt: skip
    app.out.table(_SETS, shown, f"no record set{f' contains {text}' if text else ''}")
    for one in answer["problems"]:
        app.out.note(f"{one['text']}; {one['remedy']}")


@names.command(cls=PlanCommand)
@click.argument("name", required=False, shell_complete=known_names("name"))
@click.argument("kind", metavar="[TYPE]", required=False, type=click.Choice(_TYPES, case_sensitive=False))
@click.option(
    "--from", "client", metavar="CLIENT", shell_complete=known_names("network", "border"),
    help="A network (shop/app), a border or an address; without it, a client inside.",
)  # fmt: skip
def check(app: App, name: str | None, kind: str | None, client: str | None) -> None:
    """Ask the name server over TLS as a client would, and follow the chain of trust of its answer.

    NAME is one in the zone (app.shop), any other with its final dot, or an address. Without it all is looked at: both
    views, every zone, and which view each border gets. Exits with 1 at a fault, with 255 if nobody could be asked.
    """
    answer = app.ask("names.check", {"name": name, "type": kind, "from": client}, CHECK_TIMEOUT)
    code = Exit.CHANGES if any(one["result"] == "fault" for one in answer["findings"]) else Exit.DONE
    app.out.answer(answer, code)
    if answer["answers"]:
        app.out.table(_ANSWERS, [_answer(app.out, one) for one in answer["answers"]], "")
        app.out.line("")
    for one in answer["findings"]:
        app.out.lines(labelled(one["result"], FINDING_COLOURS[one["result"]], one["text"], one["remedy"]))
    end(code)


def _answer(out: Output, one: Json) -> Json:
    nothing = {"NOERROR": "no such record", "NXDOMAIN": "no such name"}.get(one["rcode"], one["rcode"])
    wanted = "the same" if one["wanted"] == one["values"] else _some(out, one["wanted"])
    return {**one, "told": _some(out, one["values"]) or nothing, "wanted": wanted}


def _some(out: Output, values: Sequence[str] | None) -> str:
    return ", ".join(values or ()) if out.form == WIDE else named(values or ())


@names.command()
@click.option("--zone", metavar="ZONE", help="The zone for the cluster's names, such as lab.example.net.")
@click.option("--reverse", metavar="ZONE,...", multiple=True, help="Reverse zones (16.172.in-addr.arpa), or none.")
@click.option("--address", metavar="ADDRESS,...", multiple=True, help="Where to answer; the first is that of ns.ZONE.")
@click.option(
    "--inside", metavar="PREFIX,...", multiple=True,
    help="Clients that are told all names, and the world's: nodes, hosts, operators. Others are told what is exposed.",
)  # fmt: skip
@click.option(
    "--forward", metavar="ADDRESS,...", multiple=True,
    help="Resolvers for the world's names, or none; at first those of /etc/resolv.conf.",
)  # fmt: skip
def setup(app: App, /, zone: str | None, **lists: Sequence[str]) -> None:
    """Make this machine the name server: PowerDNS for each view, signed zones, and dnsdist with DNS over TLS.

    It has to have joined (`odysseyctl host join names --role names`). Prints the DS records, and the lines for the
    inventory and for resolvers. It may be run again: an option that is left out stays as it was, and so do all keys.
    """
    from odyssey.machine import nameserver_setup as machine  # the other commands start without
    from odyssey.machine.daemons import NAMES, MachineError
    from odyssey.machine.nameserver_files import Places
    from odyssey.machine.record import Record
    from odyssey.machine.setup import ready_for

    given = {option: ",".join(words) for option, words in {**lists, "zone": [zone] if zone else []}.items() if words}
    try:
        click.get_current_context().with_resource(ready_for(NAMES))
        record = Record.read(Places().record)
        before, record.answers = record.answers.get("address", ""), record.answers | given
        record.answers.setdefault("forward", machine.own_resolvers(record.answers.get("address", "")))
        site = machine.site_of(record.answers)
        server = machine.prepared(site, before, app.out.note)
    except ValueError as error:
        advice = f"What is left out is taken from {Places().record}, if that has it. See --help, and docs/names.md."
        raise Failure(str(error), Exit.USAGE, advice=advice) from error
    except (MachineError, OSError) as error:
        raise Failure(f"nothing was done: {error}", Exit.REFUSED) from error
    try:
        trust = machine.set_up(server, record, app.out.note)
    except (MachineError, OSError) as error:
        raise Failure(str(error), Exit.FAILED, advice="Mend that; the same command then does what is left.") from error
    for one in machine.not_in_force(Places()) if given else ():
        raise Failure(one.text, Exit.FAILED, advice=f"The file was changed by hand: {one.remedy}.")
    _show_site(app.out, site, trust, str(Places().certificate), str(Places().anchors))


def _show_site(out: Output, site: Site, trust: Trust, certificate: str, anchors: str) -> None:
    address = str(site.addresses[0])
    inventory = {"zone": site.zone, **({"reverse": list(site.reverse)} if site.reverse else {})}
    glue = f"{site.host}. IN {'A' if site.addresses[0].version == 4 else 'AAAA'} {address}"
    told = {"address": address, "name": trust.host, "certificate": certificate, "pin": trust.pin, "anchors": anchors}
    out.answer({"names": inventory, "ds": list(trust.records), "forward": list(map(str, site.forward)), **told})
    sections = {
        "Into the inventory; then odysseyctl inventory apply, and odysseyctl names check": [
            f'"names": {json.dumps(inventory)},',
            f'// nodes ask this server with, in there: "resolver": {{"border": "BORDER", "address": "{address}"}}',
        ],
        f"Into the parent zone; the DS records are the trust anchors too ({anchors})": [
            f"{site.zone}. IN NS {site.host}.", glue, *trust.records,
        ],
        f"For a resolver that asks over TLS, and trusts {certificate}": [
            f"unbound:           forward-addr: {address}@853#{trust.host}",
            f"systemd-resolved:  DNS={address}#{trust.host}",
            f"by its pin:        kdig @{address} +tls-pin={trust.pin} {site.zone} SOA",
        ],
        "Below server: of unbound, which else denies private reverse zones itself, and may drop private addresses": [
            f'private-domain: "{site.zone}."',
            *(f'local-zone: "{zone}." transparent' for zone in site.zones("inside")),
        ],
    }  # fmt: skip
    for heading, lines in sections.items():
        out.heading(heading)
        out.lines((f"  {line}", None) for line in lines)
    world = f"asked of {', '.join(map(str, site.forward))}" if site.forward else "refused"
    alike = " Their order means nothing: each has to know the names of your company too." if site.forward[1:] else ""
    out.heading(f"The world's names are {world} (--forward).{alike}")

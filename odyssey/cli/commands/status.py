# SPDX-License-Identifier: AGPL-3.0-or-later
"""`odysseyctl status`: the cluster at a glance."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any

import click

from odyssey.cli.alarmview import SEVERITIES, show_alarms
from odyssey.cli.app import App, Command
from odyssey.cli.completion import known_names
from odyssey.cli.exits import Exit, end
from odyssey.cli.table import Column
from odyssey.cli.text import since
from rdmp.moment import rfc3339

_PEERS = (
    Column("PEER", "name"),
    Column("ROLE", "role"),
    Column("SINCE", "since", spare=1),
    Column("ADDRESS", "address", spare=2),
)
_CONTROLLERS = (
    Column("CONTROLLER", "name"),
    Column("ROLE", "role"),
    Column("IN STEP", "inStep"),
    Column("SWITCHES", "reach"),
)
_ORCHESTRATORS = (
    Column("ORCHESTRATOR", "name"),
    Column("ROLE", "role"),
    Column("ADDRESS", "address"),
    Column("RELEASE", "release", spare=1),
    Column("COMMITS BEHIND", "behind"),
)
_COUNTS = (("open", "open"), ("committed", "committed"), ("aborted", "aborted"), ("in doubt", "inDoubt"))


@click.command(cls=Command)
@click.option(
    "--platform", metavar="PLATFORM", shell_complete=known_names("platform"),
    help="Only what is wrong with the nodes of this platform.",
)  # fmt: skip
@click.option(
    "--check", type=click.Choice(SEVERITIES), is_flag=False, flag_value=SEVERITIES[-1],
    help="Only what is wrong, and exit with 1 if something is, of this severity or worse (default: minor).",
)  # fmt: skip
def status(app: App, platform: str | None, check: str | None) -> None:
    """Show what is wrong now, worst first, with what to do; then who leads, who is connected, how transactions stand.

    Everybody is asked at once and for a few seconds only: who does not answer is in the list.
    """
    whole = platform is None and check is None
    answer = app.ask("status", {"alarms": True}) if whole else app.ask("alarm.list", {"platform": platform})
    grave = SEVERITIES[: SEVERITIES.index(check) + 1] if check else ()
    code = Exit.CHANGES if any(alarm["severity"] in grave for alarm in answer["alarms"]) else Exit.DONE
    app.out.answer(answer, code)
    if answer.get("role") == "standby":
        _show_standby(app, answer)
        end(code)
    show_alarms(app.out, answer["alarms"])
    if whole:
        _show_rest(app, answer)
    end(code)


def _show_standby(app: App, answer: Mapping[str, Any]) -> None:
    app.out.line(f"{answer['name']} is a standby; only the leader knows what is wrong in the cluster")
    if answer["alarms"]:
        show_alarms(app.out, answer["alarms"])
    app.out.heading("Cluster")
    app.out.fields({"Name": answer["cluster"], "Epoch": answer["epoch"], **_store(answer)})
    _show_orchestrators(app, answer)


def _store(answer: Mapping[str, Any]) -> dict[str, str]:
    """How a store stands that several orchestrators can share; nothing of SQLite."""
    if (store := answer.get("store")) is None or store["kind"] == "sqlite":
        return {}
    away = f", away since {rfc3339(store['away']['since'], 3)}" if store["away"] else ""
    went_back = {"Went back": store["wentBack"]} if store["wentBack"] else {}
    return {"Store": f"{store['kind']}, commit {store['commit']}{away}", **went_back}


def _show_orchestrators(app: App, answer: Mapping[str, Any]) -> None:
    # A standby knows the leader from the store, and its release only while that answers.
    leads = "leads" if all(row["release"] for row in answer["orchestrators"]) else "led last"
    rows = [{**row, "role": leads if row["leads"] else "standby"} for row in answer["orchestrators"]]
    app.out.table(_ORCHESTRATORS, rows, "none", "Orchestrators")


def _show_rest(app: App, answer: Mapping[str, Any]) -> None:
    app.out.heading("Cluster")
    counts: Mapping[str, Any] = answer.get("transactions") or {}
    app.out.fields(
        {
            "Name": answer.get("cluster"),
            "Epoch": answer.get("epoch"),
            "Incarnation": answer.get("incarnation"),
            "Index": answer.get("index"),
            **_store(answer),
            "Leader": _leader(answer),
            "Transactions": ", ".join(f"{counts[key]} {label}" for label, key in _COUNTS if key in counts),
            **({"Audit": _audit(answer["audit"])} if "audit" in answer else {}),
        }
    )
    if _store(answer):
        _show_orchestrators(app, answer)
    if rows := answer.get("controllers"):
        rows = [{**row, "role": "leads" if row["leads"] else "follows"} for row in rows]
        app.out.table(_CONTROLLERS, rows, "none", "Controllers")
    peers = [{**peer, "since": since(peer.get("since"))} for peer in answer["peers"]]
    app.out.table(_PEERS, peers, "nobody", "Connected")


def _audit(log: Mapping[str, Any]) -> str:
    syslog = log["syslog"]
    shipping = f"{syslog['server']} is {syslog['behind']} behind" if syslog else "not shipped"
    return f"at record {log['records']}, signed at {log['signed']}; {shipping}"


def _leader(answer: Mapping[str, Any]) -> str:
    """Which controller was appointed to write to the switches."""
    leader = answer.get("leader")
    return f"{leader['name']}, generation {leader['generation']}" if leader else "none"

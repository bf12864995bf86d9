# SPDX-License-Identifier: AGPL-3.0-or-later
"""`odysseyctl explain`: why a node stays, leaves, or has gone; why a network has as many nodes as it has."""

from __future__ import annotations

import re
from collections.abc import Mapping
from typing import Any

import click

from odyssey.cli.app import App, Command
from odyssey.cli.completion import known_names
from odyssey.cli.names import find_network
from odyssey.cli.table import Column
from odyssey.cli.text import seconds, since

_WORDS = {"keep": "stays", "leave": "leaves once others serve", "gone": "is gone"}
_NODE = re.compile(r"[^/]+-[^/]+-[^/]+")
_RULES = (
    Column("RULE", "rule"),
    Column("VALUE", "value", right=True),
    Column("ASKS FOR", "nodes", right=True),
    Column("LEAST (UP)", "up", right=True, spare=1),
    Column("MOST (DOWN)", "down", right=True, spare=1),
)
_NODES = (
    Column("NODE", "node"), Column("PHASE", "phase"), Column("HOST", "host", spare=1),
    Column("AGE", "age", right=True, spare=2), Column("VALUES", "values"),
)  # fmt: skip


@click.command(cls=Command)
@click.argument("name", metavar="NODE|NETWORK", shell_complete=known_names("node", "network"))
def explain(app: App, name: str) -> None:
    """Tell what odysseyd thinks of a NODE, or why a NETWORK (PLATFORM/NETWORK) grows, shrinks or stays."""
    if not _NODE.fullmatch(name):
        platform, network = find_network(app, name)
        _network(app, app.answer("network.explain", {"platform": platform, "network": network}))
        return
    answer = app.answer("node.explain", {"node": name})
    app.out.fields(
        {
            "Node": f"{name} ({answer['phase']} on {answer['host']})",
            "Verdict": f"it {_WORDS[answer['verdict']]}: {answer['reason']}",
            "Its network": answer["waits"] or "waits for nothing",
        }
    )


def _network(app: App, answer: Mapping[str, Any]) -> None:
    last = answer["last"]
    change = last and f"{last['from']} to {last['to']}, {since(last['at'])} ago"
    fields = {
        "Network": "{network}: {admitted} of {count} admitted, {standby} standby (scale {min}-{max})".format(**answer),
        "Why": answer["reason"],
        "But": answer["limit"],
        "Waits": answer["waits"] if answer["waits"] != answer["limit"] else None,
        **{f"Needs {key}": f"it wants more nodes, but {why}" for key, why in answer["dependencies"].items()},
        "At least": ", ".join(f"{nodes} by {who}" for who, nodes in answer["atLeast"].items() if nodes),
        "Last by itself": last and f"{change}: {last['workflow']['trigger']['reason']}",
    }
    app.out.fields({name: text for name, text in fields.items() if text})
    if not answer["automatic"]:
        return
    rules = [
        {
            **rule, "value": None if rule["value"] is None else f"{rule['value']:.4g}",
            "up": f"{rule['least']} in {rule['upAfter']:g} s", "down": f"{rule['most']} in {rule['downAfter']:g} s",
        }
        for rule in answer["rules"] if rule["trigger"] != "atLeast" or rule["most"]
    ]  # fmt: skip
    app.out.table(_RULES, rules, "", "Rules")
    nodes = [{**node, "age": None if node["age"] is None else seconds(node["age"])} for node in answer["nodes"]]
    app.out.table(_NODES, nodes, "no nodes", "Nodes")

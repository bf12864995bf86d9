# SPDX-License-Identifier: AGPL-3.0-or-later
"""`odysseyctl bus`: connections and queues, transactions in doubt, the course of one, publishing and subscribing."""

from __future__ import annotations

import json
import sys
from collections.abc import Mapping
from typing import Any

import click

import schemas
from odyssey.cli.app import App, Group
from odyssey.cli.commands.events import Reader
from odyssey.cli.completion import known_names
from odyssey.cli.exits import Exit, Failure
from odyssey.cli.table import Column
from odyssey.cli.text import cell, seconds, since
from rdmp.frames import FrameError, encode

_PEERS = (
    Column("PEER", "name"), Column("ROLE", "role"), Column("SINCE", "since", spare=1),
    Column("QUEUE", "queue", right=True), Column("ADDRESS", "address", spare=2),
)  # fmt: skip
_OPEN = (
    Column("SEQ", "seq", right=True), Column("TRANSACTION", "id"), Column("STATE", "state"),
    Column("WAITS FOR", "awaited"), Column("ABSENT", "absent", spare=1), Column("SINCE", "since", spare=2),
)  # fmt: skip
_HOPS = (
    Column("AT", "since", right=True), Column("TOOK", "took", right=True, spare=2), Column("STEP", "event"),
    Column("STAGE", "stage", spare=1), Column("PARTICIPANT", "participant"), Column("REASON", "reason", spare=1),
)  # fmt: skip
_NUMBERS = (
    ("Peers", "peers"), ("Connections", "connections"), ("Messages queued", "queued"),
    ("Subscriptions", "subscriptions"), ("Events waiting", "eventsWaiting"), ("Events dropped", "eventsDropped"),
)  # fmt: skip


@click.group(cls=Group)
def bus() -> None:
    """The message bus: who is connected, what waits, what is in doubt."""


@bus.command()
def status(app: App) -> None:
    """Show connections, queues and transactions as numbers."""
    answer = app.answer("bus.status")
    counts: Mapping[str, Any] = answer.get("transactions") or {}
    app.out.fields(
        {
            "Epoch": answer.get("epoch"),
            **{label: answer.get(key) for label, key in _NUMBERS},
            "Transactions": ", ".join(f"{count} {name}" for name, count in counts.items()),
        }
    )


@bus.command()
def peers(app: App) -> None:
    """List who is connected, and how many messages wait to be sent to each."""
    answer = app.answer("bus.peers")
    rows = [{**peer, "since": since(peer.get("since"))} for peer in answer.get("peers", [])]
    app.out.table(_PEERS, rows, "nobody is connected")


@bus.command("tx")
def transactions(app: App) -> None:
    """List the transactions that are not finished, with the participants that they wait for."""
    answer = app.answer("bus.tx")
    rows = [{**item, "since": since(item.get("created"))} for item in answer.get("transactions", [])]
    app.out.table(_OPEN, rows, "every transaction is finished")


@bus.command()
@click.argument("tx_id", metavar="ID", shell_complete=known_names("transaction"))
def trace(app: App, tx_id: str) -> None:
    """Show the steps of one transaction with the time of each: since it was created, and since the step before."""
    answer = app.answer("bus.trace", {"id": tx_id})
    rows = [{**hop, "since": seconds(hop["since"]), "took": seconds(hop["took"])} for hop in answer.get("hops", [])]
    app.out.table(_HOPS, rows, "nothing was noted")
    if not answer.get("finished"):
        app.out.note(f"It is not finished; it waits for {cell(answer.get('missing'))}.")


@bus.command()
@click.argument("topic")
@click.argument("data", default="{}", metavar="[JSON]")
def publish(app: App, topic: str, data: str) -> None:
    """Publish an event, with a JSON object as its data (`-`: read it from stdin).

    Prints its index once it is stored. After a lost connection it is published again, so it may be there twice.
    """
    document = _document(app, sys.stdin.buffer.read() if data == "-" else data)
    if faults := schemas.validate("event#/properties/topic", topic):
        raise Failure(f"$.topic: found {topic[:60]!r}, expected {faults[0].expected}", Exit.REFUSED)
    with app.session() as session:
        index = session.repeating(lambda client: client.publish(topic, document))
    app.out.answer({"index": index})
    app.out.line(str(index))


def _document(app: App, text: str | bytes) -> Mapping[str, Any]:
    app.documents = True
    try:
        value = json.loads(text)
        encode({"data": value}, sys.maxsize)  # Python reads more than JSON has: NaN, Infinity
    except FrameError as error:
        raise Failure(f"$.data: {error}", Exit.REFUSED) from error
    except ValueError as error:
        raise Failure(f"the data of an event must be a JSON object: {error}", Exit.USAGE) from error
    if not isinstance(value, dict):
        raise Failure(f"the data of an event must be a JSON object; found {str(value)[:60]}", Exit.USAGE)
    return value


@bus.command()
@click.argument("topics", nargs=-1, metavar="[PATTERN]...")
@click.option("--from", "start", type=click.IntRange(min=1), help="Begin at this index instead of what is new.")
def subscribe(app: App, topics: tuple[str, ...], start: int | None) -> None:
    """Print events as they come until Ctrl-C, of all topics or of some patterns (node.*, tx.>).

    A lost connection is made again, and no event is left out or told twice.
    """
    Reader(app, topics or (">",), wanted={"from": start} if start else {}).run()

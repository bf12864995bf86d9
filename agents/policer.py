# SPDX-License-Identifier: AGPL-3.0-or-later
"""The rate at which a node may open TCP connections, by nftables in its own network namespace (nft(8), "limit").

A meter in the switch would come too late: Open vSwitch learns a connection while it works out what to do with the
packet, and only then asks the meter. A SYN that is dropped here is sent again after 1 s (RFC 6298, 2.1).
"""

from __future__ import annotations

import json

from agents.attachment import DEVICE
from agents.namespace import Namespace
from agents.network import run_program

TABLE = "odyssey"


async def police(namespace: Namespace, rate: int) -> int:
    """Let a node open `rate` connections a second, and as many at once.

    Returns how many SYNs were dropped since the call before. Raises NetworkError.
    """
    listed = json.loads(await run_program(["nft", "--json", "list", "ruleset", "inet"], None, namespace))["nftables"]
    rules = [item["rule"] for item in listed if item.get("rule", {}).get("table") == TABLE]
    found = {kind: said for rule in rules for statement in rule["expr"] for kind, said in statement.items()}
    dropped = int(found.get("counter", {}).get("packets", 0))
    if dropped or found.get("limit", {}).get("rate") != rate:
        await run_program(["nft", "--file", "-"], _ruleset(rate), namespace)
    return dropped


def _ruleset(rate: int) -> str:
    """One transaction that replaces our table, whether or not it is there."""
    opens = f'oifname "{DEVICE}*" tcp flags & (syn | ack) == syn'
    return f"""
        add table inet {TABLE}
        delete table inet {TABLE}
        add table inet {TABLE}
        add chain inet {TABLE} output {{ type filter hook output priority filter; }}
        add rule inet {TABLE} output {opens} limit rate over {rate}/second burst {rate} packets counter drop
    """

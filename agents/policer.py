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
    dropped, found = await _read(namespace)
    if dropped or found != rate:
        await run_program(["nft", "--file", "-"], _ruleset(rate), namespace)
    return dropped


async def _read(namespace: Namespace) -> tuple[int, int | None]:
    """The SYNs that our rule has dropped, and its rate; no rate where it is not there as we wrote it."""
    try:
        listed = json.loads(await run_program(["nft", "--json", "list", "ruleset", "inet"], None, namespace))
        (rule,) = (item["rule"] for item in listed["nftables"] if item.get("rule", {}).get("table") == TABLE)
        found = {kind: said for statement in rule["expr"] for kind, said in statement.items()}
        return int(found["counter"]["packets"]), int(found["limit"]["rate"])
    except (ValueError, KeyError, TypeError, AttributeError):  # a node with NET_ADMIN writes there what it likes
        return 0, None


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

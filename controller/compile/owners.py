# SPDX-License-Identifier: AGPL-3.0-or-later
"""Keeps two platforms from having one owner number in their cookies.  Pure.

That number is a CRC-32 of a key, so a name can be chosen to meet any other.  Counters, the limit of learned connections
and their copies go by it.
"""

from __future__ import annotations

from collections.abc import Iterable

from controller.compile.compiler import Compilation
from controller.entries.flows import Kind, crc_owner, make_cookie
from controller.intent.fabric import Intent, Refusal


def owner_refusals(now: Compilation, after: Compilation, beside: Iterable[Compilation] = ()) -> list[Refusal]:
    """Refuse each new policy and service whose number another platform has, or gets by an open transaction.

    What is there already, or comes with an inventory, is taken: no platform shall hold up a repair or an operator.
    """
    old, intent = now.intent, after.intent
    grows = intent.policies.keys() - old.policies.keys() or intent.services.keys() - old.services.keys()
    if not grows or old.inventory != intent.inventory:
        return []
    known = _cookies(old)
    new = {cookie: key for key, cookie in _cookies(intent).items() if key not in known}
    taken = {
        cookie
        for one in (after, *beside)
        for key, cookie in _cookies(one.intent).items()
        if cookie in new and _platform(key) != _platform(new[cookie])
    }
    why = "by its name it would share counters and limits in the switches with another platform"
    cure = "rename the network, or let an operator look in `odysseyctl switch flows SWITCH -o json` who has the cookies"
    return [Refusal(new[cookie], f"{why}; {cure} {cookie >> 16:#014x}*") for cookie in sorted(taken)]


def _cookies(intent: Intent) -> dict[str, int]:
    policies = {key: make_cookie(Kind.POLICY, crc_owner(key), 0) for key in intent.policies}
    return policies | {one.key: make_cookie(Kind.SERVICE, crc_owner(one.key), 0) for one in intent.services.values()}


def _platform(key: str) -> str:
    return key.split("/")[1]

# SPDX-License-Identifier: AGPL-3.0-or-later
"""Which hosts are lost. It takes two witnesses that do not depend on each other: one alone may be mistaken."""

from __future__ import annotations

from collections.abc import Collection, Mapping

from odyssey.model.sight import Sight

FROZEN = "{away} of {all} hosts do not answer: the fault is likely here or in the management network, not there"


def lost_hosts(sight: Sight, silent: Collection[str], deaf: Collection[str] = ()) -> dict[str, str]:
    """The hosts that nobody reaches, and both witnesses in words.

    `silent` are hosts whose agent does not answer; of `deaf` ones nothing comes, although a cable has a carrier. A host
    whose agent is away, but whose cables are alive, serves on: nobody touches it.
    """
    lost = {}
    for host in sorted(silent):
        if sight.cut(host):
            lost[host] = f"host {host} is lost: its agent is silent, and {_dark(sight, host)}"
        elif host in deaf:
            lost[host] = f"host {host} is lost: its agent is silent, and nothing comes from it to any switch"
    return lost


def cut_off(hosts: Mapping[str, object], sight: Sight) -> dict[str, str]:
    """The hosts without a live cable to any switch, and that in words."""
    return {host: f"host {host} is cut off: {_dark(sight, host)}" for host in sorted(hosts) if sight.cut(host)}


def _dark(sight: Sight, host: str) -> str:
    used = [one for one in sight.ports_of(host) if one["switch"] in sight.switches]
    if not used and (why := sight.lost_with(host)) is not None:
        return why
    ports = " and ".join(f"{one['switch']}:{one['port']}" for one in used)
    return f"the switches see no carrier on {ports}"


def frozen(hosts: Mapping[str, object], silent: Collection[str]) -> str | None:
    """Why nothing is to be moved now: where most hosts vanish at once, whoever says so doubts itself first."""
    away = len(set(silent) & hosts.keys())
    return FROZEN.format(away=away, all=len(hosts)) if 2 * away > len(hosts) else None

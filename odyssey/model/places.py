# SPDX-License-Identifier: AGPL-3.0-or-later
"""Sites and racks, by the labels of hosts and switches.

A *place* is a site (``north``) or a rack (``north/r1``; ``/r1`` where no site is named).
"""

from __future__ import annotations

from collections.abc import Mapping

SITE, RACK = "site", "rack"


def site_of(labels: Mapping[str, str]) -> str | None:
    """The site in which something with these labels stands, None if they name none."""
    return labels.get(SITE) or None


def rack_of(labels: Mapping[str, str]) -> str | None:
    """Its rack, None if they name none. Racks of the same name in two sites are two racks."""
    return f"{labels.get(SITE, '')}/{labels[RACK]}" if labels.get(RACK) else None


def places_of(labels: Mapping[str, str]) -> tuple[str, ...]:
    """Its site and its rack, as far as they are named."""
    return tuple(place for place in (site_of(labels), rack_of(labels)) if place is not None)

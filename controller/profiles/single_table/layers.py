# SPDX-License-Identifier: AGPL-3.0-or-later
"""The priorities of the single-table pipeline (``docs/fabric.md``, "One table").

In a layer that compares with prefixes, the length of the prefix is added: the longest one wins.
"""

from __future__ import annotations

from dataclasses import dataclass

from controller.intent.fabric import Policy

FENCE = 9000
"""Frames of a VLAN that nobody on a port may use."""

LLDP = 8950
"""Also from a free port: that is how the cable of a new host is found."""

FREE_PORT = 8900
"""Whatever else comes in at a port that the inventory does not name."""

TRANSIT_BORDER = 8700
"""From a trunk, for a border: by the MAC address that stands for it."""

TRANSIT_SERVICE = 8600
"""From a trunk, for a member of a service: by the MAC address of the member."""

TRANSIT_ANSWER = 8500
"""From a trunk, for a node that is not admitted: by the MAC address that marks answers."""

TRANSIT = 8000
"""From a trunk, by destination; with the length of its prefix."""

STRANGER = 7800
"""From a border port, with the address of a network or of somebody behind another border."""

NOBODY = (STRANGER - 1, STRANGER - 2)
"""From a border port, with an address that nobody there can have; some of those may be strangers too."""

FENCE_BEYOND_HOSTS = 6500
"""What is left of the frames from a border port or a trunk."""

SERVICE_TO_SERVICE = 5900
"""From one service address to another: a service address opens nothing."""

FROM_SERVICE = 4500
"""Anything else from a service address to a network."""

INSIDE = 1800
"""To what no border leads to, however long its routes are: subnets, gateways of borders, unnamed local addresses."""

DENIED = 1000
STRAY = 500
"""What is left of the frames from a host port."""

REST = 1
"""What nothing else matches: above the table miss of the device, which may forward it."""

HAIRPIN = 200
"""Added to the priority of an entry that sends back out of the ingress port."""

PIN_HAIRPIN = 1
"""The same for a pin, which has to stay below every longer one."""


@dataclass(frozen=True, slots=True)
class Layer:
    """Entries that compare the destination with prefixes: ``step`` is added for each bit of their length."""

    base: int
    step: int = 1

    def at(self, length: int) -> int:
        """Return the priority for a prefix of a length."""
        return self.base + self.step * length


@dataclass(frozen=True, slots=True)
class Layers:
    """Where what somebody sends has its entries, by what it is for.

    ``opens``: to declared ports; ``returns``: from them; ``looks_up``: to and from that of a resolver, for a reach may
    open the same.
    """

    opens: Layer
    returns: Layer
    looks_up: Layer

    def of(self, policy: Policy, usual: Layer) -> Layer:
        """Return where what a policy opens stands, which is ``usual`` unless it is a resolver's."""
        return self.looks_up if policy.looks_up else usual


@dataclass(frozen=True, slots=True)
class ServiceLayers:
    """Where those who open connections to a service address have their entries.

    ``pinned``: by client (with the length of the client's prefix); ``unpinned``: the clients that have no member.
    """

    pinned: Layer
    unpinned: int


OF_NETWORKS = Layers(opens=Layer(4000), returns=Layer(4600), looks_up=Layer(4000))
OF_BORDERS = Layers(opens=Layer(7000), returns=Layer(6600), looks_up=Layer(6800))
SERVICES_OF_NETWORKS = ServiceLayers(pinned=Layer(5400, 2), unpinned=5300)
SERVICES_OF_BORDERS = ServiceLayers(pinned=Layer(7400), unpinned=7300)

#: From networks to places behind borders, below all that goes to networks.  The longest place decides first, also
#: that a packet is dropped: what is opened towards the places around does not count.
ELSEWHERE = Layer(1100, 5)
OUTWARD = Layers(opens=Layer(1101, 5), looks_up=Layer(1102, 5), returns=Layer(1104, 5))
OUTWARD_FROM_SERVICE = Layer(1103, 5)

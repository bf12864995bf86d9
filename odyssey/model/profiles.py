# SPDX-License-Identifier: AGPL-3.0-or-later
"""What planning and `setup` must know of each kind of switch; how it is programmed is the controller's affair.

The facts and their sources stand in docs/fabric.md; a test compares them with the controller's own.
"""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass


@dataclass(frozen=True, slots=True)
class ProfileFacts:
    """One kind of switch.

    `reflects` (yes, no, unknown): it sends a frame out of the port on which it came in.
    `needs_tagged`: it cannot push VLANs, so frames of nodes come tagged. `ipv6`: it matches IPv6 beside IPv4.
    `groups`: it has groups, so it changes over by itself. `one_table`: everything is one table, so a connection
    cannot be remembered and a service address is balanced by the client's address. `native_vlan`: its OpenFlow agent
    keeps a VLAN for itself, which the inventory names under `openflow`.

    For the inventory that `odysseyctl setup` writes: `first_entries` is its `maxEntries`, and `where` tells how to read
    its values on the device.
    """

    reflects: str
    needs_tagged: bool
    ipv6: bool
    groups: bool
    one_table: bool
    first_entries: int
    where: str
    native_vlan: bool = False


PROFILES: Mapping[str, ProfileFacts] = {
    "openvswitch": ProfileFacts(
        reflects="yes",
        needs_tagged=False,
        ipv6=True,
        groups=True,
        one_table=False,
        first_entries=100_000,
        where="""\
datapathId:   ovs-vsctl get bridge odyssey datapath_id
port numbers: ovs-vsctl --columns=name,ofport list interface; ofport_request keeps them over a reboot""",
    ),
    "nexus9000": ProfileFacts(
        reflects="unknown",
        needs_tagged=True,
        ipv6=False,
        groups=False,
        one_table=True,
        first_entries=1024,
        where="""\
datapathId:   show openflow switch 1 (DPID); `datapath-id 0x1` sets it
port numbers: show openflow switch 1 ports
maxEntries:   the size of the region openflow in: show hardware access-list tcam region
A port of 40 Gbit/s can only be a link; say so beside maxEntries: "ports": {"49": {"matchesInPort": "no"}}""",
    ),
    "alliedtelesis": ProfileFacts(
        reflects="unknown",
        needs_tagged=True,
        ipv6=True,
        groups=False,
        one_table=True,
        native_vlan=True,
        first_entries=1000,
        where="""\
datapathId:   show openflow status (dpid); `openflow datapath-id 1` sets it
port numbers: show openflow status, before the name of each port
maxEntries:   odysseyctl switch probe NAME --capacity 10000 finds out""",
    ),
}
"""The profiles that the schema ``inventory`` knows. Where a vendor does not say, the cautious value stands."""

# SPDX-License-Identifier: AGPL-3.0-or-later
"""What only the engineer knows of a new cluster, and how each answer is read. Values in, values out.

A reader takes the text and the answers before it, and raises ValueError that says what is allowed.
"""

from __future__ import annotations

import re
from collections.abc import Mapping
from dataclasses import dataclass
from ipaddress import IPv4Address, IPv4Interface, IPv4Network, IPv6Address, ip_address
from typing import Any

import schemas
from odyssey.model.profiles import PROFILES
from rdmp.roles import reserved_role

BORDER_PORT, TRUNK_PORT = 48, 49
"""Of a switch with 48 ports and uplinks; hosts have those below."""
Known = Mapping[str, Any]


@dataclass(frozen=True, slots=True)
class Answers:
    """`nics` are those of every host, one for each of the `switches`; `router` is at the border, if there is one."""

    cluster: str
    address: IPv4Address | IPv6Address
    hosts: tuple[str, ...]
    switches: tuple[str, ...]
    profile: str
    nics: tuple[str, ...]
    mtu: int
    subnet: IPv4Network
    router: IPv4Interface | None = None
    router_mac: str = ""
    gateway: IPv4Address | None = None

    def at(self, port: int) -> str:
        """`ADDRESS:PORT` of this machine."""
        return f"[{self.address}]:{port}" if self.address.version == 6 else f"{self.address}:{port}"


def _valid(place: str, value: Any) -> Any:
    for fault in schemas.validate(f"inventory#/{place}", value):
        raise ValueError(f"{value!r} must be {fault.expected}")
    return value


def _several(text: str, place: str, most: int, what: str) -> tuple[str, ...]:
    words = [_valid(place, word) for word in re.findall(r"[^\s,]+", text)]
    if not 1 <= len(words) <= most or len(set(words)) < len(words):
        raise ValueError(f"name 1 to {most} {what}, each once; more can be added to the inventory afterwards")
    return tuple(words)


def cluster(text: str, _: Known) -> str:
    return str(_valid("$defs/name", text))


def address(text: str, _: Known) -> IPv4Address | IPv6Address:
    found = ip_address(text)
    if found.is_unspecified or found.is_loopback or found.is_multicast or found.is_link_local:
        raise ValueError(f"{found} is no address at which switches and other machines reach this one")
    return found


def hosts(text: str, _: Known) -> tuple[str, ...]:
    names = _several(text, "$defs/name", BORDER_PORT - 1, "hosts")
    for name in names:
        if (role := reserved_role(name)) is not None:
            raise ValueError(f"the name {name} belongs to the role {role}")
    return names


def switches(text: str, known: Known) -> tuple[str, ...]:
    names = _several(text, "$defs/name", 2, "switches")
    if both := sorted(set(names) & set(known["hosts"])):
        raise ValueError(f"{both[0]} is the name of a host")
    return names


def profile(text: str, _: Known) -> str:
    if text not in PROFILES:
        raise ValueError(f"{text!r} must be one of {', '.join(PROFILES)}")
    return text


def nics(text: str, known: Known) -> tuple[str, ...]:
    names = _several(text, "$defs/attachment/properties/nic", 2, "NICs")
    if len(names) != len(known["switches"]):
        raise ValueError(f"name one NIC for each switch, in their order: {' '.join(known['switches'])}")
    return names


def mtu(text: str, _: Known) -> int:
    return int(_valid("properties/fabric/properties/mtu", int(text) if re.fullmatch("[0-9]{1,9}", text) else text))


def subnet(text: str, known: Known) -> IPv4Network:
    found = IPv4Network(text)
    unicast = 0 < found[0].packed[0] < 224 and not found.is_loopback and not found.is_link_local
    if not unicast or not 8 <= found.prefixlen <= 22:
        raise ValueError(f"{found} must be a unicast network of /8 to /22: each network of nodes takes a part of it")
    if known["address"] in found:
        raise ValueError(f"{found} holds the management address {known['address']}; nodes need addresses of their own")
    return found


def router(text: str, known: Known) -> IPv4Interface | None:
    if text == "none":
        return None
    found = IPv4Interface(text)
    if not 8 <= found.network.prefixlen <= 30 or found.ip in (found.network[0], found.network[-1]):
        raise ValueError(f"{text} must be the router's address with a prefix of /8 to /30, such as 203.0.113.2/24")
    if found.network.overlaps(known["subnet"]):
        raise ValueError(f"{found.network} overlaps the addresses of nodes, {known['subnet']}")
    return found


def router_mac(text: str, _: Known) -> str:
    digits = re.sub(r"[:.-]", "", text.lower())  # as Linux, Cisco and Windows write it
    if not re.fullmatch("[0-9a-f]{12}", digits) or int(digits[:2], 16) & 1 or not int(digits, 16):
        raise ValueError(f"{text!r} must be a MAC address such as 00:00:5e:00:53:01 or 0000.5e00.5301")
    return ":".join(re.findall("..", digits))


def gateway(text: str, known: Known) -> IPv4Address:
    found, network = IPv4Address(text), known["router"].network
    if found not in network or found in (network[0], network[-1], known["router"].ip):
        raise ValueError(f"{found} must be a free address of {network}, and not the router's own")
    return found

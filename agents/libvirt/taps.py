# SPDX-License-Identifier: AGPL-3.0-or-later
"""The macvtaps by which machines hang on the hypervisor's NICs. What acts raises MachineError.

In the mode `source` a macvtap gets every frame that comes from the fabric's MACs, whichever node it is for, and sends
all to the switch. In the other modes the nodes in a machine get nothing, or a machine takes a whole NIC.
"""

from __future__ import annotations

import asyncio
import contextlib
import json
import secrets
import socket
from collections.abc import Callable, Iterator, Mapping

from agents.facts import HostNic, parse_host_nics
from agents.libvirt.domain import Identity, Spec
from agents.libvirt.programs import run
from agents.network import IP_TIMEOUT
from agents.nics import NOTICE_SIZE, READ_LIMIT, RTMGRP_LINK
from schemas import ONLY_ANSWERS

# libvirt opens /dev/tap<index>, and /dev is the same for all network namespaces; the kernel counts from 1 in each.
FIRST_INDEX = 1 << 29


async def look() -> tuple[Mapping[str, HostNic], Mapping[str, int]]:
    """The host's interfaces, and how many frames each has sent."""
    text = await run("ip", "-j", "-d", "-s", "link", "show", timeout=IP_TIMEOUT)
    sent = {one["ifname"]: one["stats64"]["tx"]["packets"] for one in json.loads(text) if "stats64" in one}
    return parse_host_nics(text), sent


def lacks(spec: Spec, bridge: str, nics: Mapping[str, HostNic]) -> Iterator[str]:
    """Tell why a machine cannot be attached."""
    if bridge not in nics or nics[bridge].kind != "bridge":
        yield f"there is no bridge {bridge}; make it, or mend [libvirt] in agent.toml (docs/hypervisors.md)"
    for name in spec.nics:
        if name not in nics:
            yield f"there is no NIC {name}; there are: {', '.join(sorted(nics))}"
        elif nics[name].mtu < spec.mtu:
            yield f"NIC {name} has MTU {nics[name].mtu}; run: ip link set dev {name} mtu {spec.mtu}"


async def make(who: Identity, spec: Spec, number: int) -> None:
    """Make one macvtap. The card below is to take the frames of nodes whose MACs it was never told."""
    tap, nic, index = who.tap(number), spec.nics[number], FIRST_INDEX + secrets.randbelow(FIRST_INDEX)
    await _ip(
        f"link set dev {nic} promisc on",
        f"link add link {nic} name {tap} index {index} address {who.mac(number)} mtu {spec.mtu}"
        " type macvtap mode source",
        f"link set dev {tap} type macvtap macaddr add {spec.fabric_mac}",
        f"link set dev {tap} type macvtap macaddr add {ONLY_ANSWERS.to_bytes(6).hex(':')}",
    )
    # The hypervisor's own kernel has nothing to say here.
    with contextlib.suppress(FileNotFoundError), open(f"/proc/sys/net/ipv6/conf/{tap}/disable_ipv6", "wb") as switch:
        switch.write(b"1")
    await _ip(f"link set dev {tap} arp off up")


async def remove(prefix: str) -> None:
    """Remove the macvtaps whose names begin so."""
    nics, _ = await look()
    if names := [name for name, nic in nics.items() if name.startswith(prefix) and nic.kind == "macvtap"]:
        await _ip(*(f"link del dev {name}" for name in names))


@contextlib.contextmanager
def notices(told: Callable[[], None]) -> Iterator[None]:
    """Have `told` called whenever the kernel tells something about an interface."""

    def read() -> None:
        told()
        with contextlib.suppress(OSError):  # nothing is left, or some was lost: all is looked up anew anyhow
            for _ in range(READ_LIMIT):
                kernel.recv(NOTICE_SIZE)

    loop = asyncio.get_running_loop()
    with socket.socket(socket.AF_NETLINK, socket.SOCK_RAW | socket.SOCK_NONBLOCK, socket.NETLINK_ROUTE) as kernel:
        kernel.bind((0, RTMGRP_LINK))
        loop.add_reader(kernel, read)
        try:
            yield
        finally:
            loop.remove_reader(kernel)


async def _ip(*lines: str) -> None:
    await run("ip", "-batch", "-", given="\n".join(lines) + "\n", called=f"ip {'; '.join(lines)}", timeout=IP_TIMEOUT)

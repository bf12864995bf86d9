# SPDX-License-Identifier: AGPL-3.0-or-later
"""What goes wrong with an installation, how doctor has to tell it, and what ends it."""

from __future__ import annotations

import re
from dataclasses import dataclass


@dataclass(frozen=True, slots=True)
class Fault:
    """`cause` and `cure` are typed on `machine`, doctor on `asked`; `told` is a pattern of `TEXT -> REMEDY`."""

    name: str
    machine: str
    cause: str
    cure: str
    asked: str
    told: str

    def is_told(self, line: str) -> bool:
        return re.search(self.told, line) is not None


def _firewall(port: int) -> str:
    chain = "chain input { type filter hook input priority 0; tcp dport " + f"{port} drop; }}"
    return f"nft 'table inet wall {{ {chain}; }}'"


def _numbers(first: int, second: int) -> str:
    """Of the ports eth2 and eth3: as if their cables were in these."""
    added = (
        f"add-port odyssey {nic} -- set interface {nic} ofport_request={number}"
        for nic, number in (("eth2", first), ("eth3", second))
    )
    up = "ip link set eth2 up; ip link set eth3 up"  # a port that is made anew forgets that the controller shut it
    return f"ovs-vsctl del-port eth2 -- del-port eth3; {up}; ovs-vsctl {' -- '.join(added)}"


_OPEN = "nft delete table inet wall"
_AGENT = "systemctl restart odyssey-agent"
_PKI = "/etc/odyssey/pki"
_DROP_IN = "/run/systemd/system/odyssey-agent.service.d"
_LYING = (
    f"mkdir -p {_DROP_IN}; "
    "printf '[Service]\\nEnvironment=FAKETIME=+5m FAKETIME_DONT_FAKE_MONOTONIC=1 LD_PRELOAD=%s\\n'"
    f" /usr/lib/*/faketime/libfaketime.so.1 > {_DROP_IN}/clock.conf; systemctl daemon-reload; {_AGENT}"
)

FAULTS = (
    Fault("a NIC is down", "h2", "ifdown ens2", "ifup ens2", "h1", "ens2 of h2 is down -> on h2: ip link set ens2 up"),
    Fault(
        "a NIC is too narrow", "h2", "ip link set ens2 mtu 1400", "ip link set ens2 mtu 1500", "h1",
        "ens2 of h2 has the MTU 1400, and the fabric 1500 -> on h2: ip link set ens2 mtu 1500",
    ),
    Fault(
        "a link is too narrow", "sw2", "ip link set eth5 mtu 1400", "ip link set eth5 mtu 1500", "h1",
        "sw.:49 hears sw.:49, but no frames .* -> raise the MTU",
    ),
    Fault("a cable is out", "sw2", "ifdown eth3", "ifup eth3", "h1", "ens2 of h3 has no carrier -> .* port 3 of sw2"),
    Fault("two cables are swapped", "sw2", _numbers(3, 2), _numbers(2, 3), "h1", "sw2:3 is cabled to host h2"),
    Fault(
        "another datapath id", "sw2", "ovs-vsctl set bridge odyssey other-config:datapath-id=0000000000000007",
        "ovs-vsctl set bridge odyssey other-config:datapath-id=0000000000000002", "h1",
        "sw2 says that its datapath id is 0000000000000007",
    ),
    Fault("a firewall before switches", "h1", _firewall(6653), _OPEN, "h1", "sw2 is not connected .*TCP port 6653"),
    Fault("a firewall between hosts", "h3", _firewall(7422), _OPEN, "h1", "h1 does not reach .* h3 .* port 7422"),
    Fault("a firewall before odysseyd", "h1", _firewall(7420), _OPEN, "h2", "not connected to odysseyd.*7420"),
    Fault(
        "a clock is wrong", "h3", _LYING, f"rm -r {_DROP_IN}; systemctl daemon-reload; {_AGENT}", "h1",
        "the clock of h3 is 300 s ahead .* NTP",
    ),
    Fault(
        "an agent hangs", "h2", "systemctl kill -s STOP odyssey-agent", "systemctl kill -s CONT odyssey-agent", "h2",
        "odyssey-agent hangs.* -> systemctl restart odyssey-agent",
    ),
    Fault("Docker hangs", "h2", "pkill -STOP dockerd", "pkill -CONT dockerd", "h2", "Docker .* restart docker"),
    Fault(
        "no live-restore", "h2", "sed -i s/true/false/ /etc/docker/daemon.json; systemctl reload docker",
        "sed -i s/false/true/ /etc/docker/daemon.json; systemctl reload docker", "h1", "on h2: set \"live-restore\"",
    ),
    Fault(
        "no init process", "h2", "mv /usr/bin/docker-init .", "mv docker-init /usr/bin", "h2", "apt-get install tini"
    ),
    Fault(
        "a wrong configuration", "h2", f"echo 'listne = 1' >> /etc/odyssey/agent.toml; {_AGENT} || true",
        f"sed -i /listne/d /etc/odyssey/agent.toml; {_AGENT}", "h2", "agent.toml: .agent. unknown key listne",
    ),
    Fault(
        "a key of the wrong owner", "h1", "chown root: /etc/odyssey/pki/controller/key.pem",
        "chown odyssey-controller: /etc/odyssey/pki/controller/key.pem", "h1", "may not read .* -> chown -R odyssey-c",
    ),
    Fault(  # an odysseyd that runs would miss its store, and start again on the empty disk
        "a full disk", "h1", "systemctl stop odysseyd; mount -t tmpfs -o size=1m,uid=odyssey full /var/lib/odyssey",
        "umount /var/lib/odyssey; systemctl start odysseyd", "h1", "MiB are free for /var/lib/odyssey -> make room",
    ),
    Fault(
        "another router", "router", "ip link set eth1 address 02:cc:00:00:00:02",
        "ip link set eth1 address 02:cc:00:00:00:01", "h1", "the router of the border edge, has not the MAC address",
    ),
    Fault(
        "the certificate of another host", "desk",
        f"ssh h2 mv {_PKI} pki; ssh h3 tar -C / -c {_PKI[1:]} | ssh h2 tar -C / -x; ssh h2 {_AGENT}",
        f"ssh h2 'rm -r {_PKI}; mv pki {_PKI}; {_AGENT}'", "h1", "192.0.2.13 and 192.0.2.12 both have .* of h3",
    ),
    Fault(
        "an upgrade broke off", "h2", "dpkg --unpack dist/odyssey-agent_*.deb", "dist/install", "h2",
        "odyssey-agent .* is unpacked -> .*dist/install",
    ),
    Fault(
        "odysseyd is stopped", "h1", "systemctl stop odysseyd", "systemctl start odysseyd", "h1",
        "odysseyd does not run .* -> systemctl restart odysseyd",
    ),
)  # fmt: skip

# SPDX-License-Identifier: AGPL-3.0-or-later
"""The lab's name server, made as `odysseyctl names setup` makes one, and the resolver that stands for the world."""

from __future__ import annotations

from collections.abc import Mapping
from ipaddress import ip_address, ip_network

from lab import topology
from lab.settings import MANAGEMENT_ADDRESS, NAME_SERVER, Settings
from lab.shell import LabError
from odyssey.machine.daemons import MachineError
from odyssey.machine.nameserver import VIEWS, NameServer, require_packages
from odyssey.machine.nameserver_files import Places, Site
from odyssey.machine.record import Record

ZONE = "lab.example.net"
MAIL_NAME = "mail.example.org"
"""The one name that the world has."""

_WORLD = f"""\
setSecurityPollSuffix('')
setLocal('{topology.WORLD_RESOLVER}:53')
setACL({{'{topology.RESOLVER}/32'}})
addAction(QNameRule('{MAIL_NAME}'), SpoofAction('{topology.MAIL_SERVER}'))
addAction(AllRule(), RCodeAction(DNSRCode.NXDOMAIN, {{ra=true}}))
"""


def places(settings: Settings) -> Places:
    """Where its files are."""
    return Places(settings.directory / NAME_SERVER)


def site(settings: Settings) -> Site:
    """Nodes and the management network are inside, the border's client is not."""
    return Site(
        ZONE, ("16.172.in-addr.arpa", "2.0.192.in-addr.arpa"),
        (ip_address(topology.RESOLVER), ip_address(settings.management_address(NAME_SERVER))),
        tuple(ip_network(one, strict=False) for one in ("172.16.0.0/12", "10.0.0.0/8", f"{MANAGEMENT_ADDRESS}/24")),
        (ip_address(topology.WORLD_RESOLVER),),
    )  # fmt: skip


def prepare(settings: Settings) -> None:
    """Make files, keys and zones, unless they are there. Raises LabError."""
    where = places(settings)
    if not (world := where.dnsdist_conf.with_name("world.conf")).exists():
        try:
            require_packages()
            NameServer(site(settings), settings.cluster, where, lambda _: None).write(Record.read(where.record))
        except MachineError as error:
            raise LabError(f"the name server: {error}") from error
        world.write_text(_WORLD, encoding="ascii")


def commands(where: Places) -> Mapping[str, list[str]]:
    """The command line of each server by its name, as Debian's units have it."""
    quiet = ["--disable-syslog", "--write-pid=no", f"--socket-dir={where.root}"]
    return {
        **{f"pdns-{view}": ["/usr/sbin/pdns_server", *where.pdns_options(view), *quiet] for view in VIEWS},
        "dnsdist": dnsdist(str(where.dnsdist_conf)),
    }


def dnsdist(config: str) -> list[str]:
    """Its command line."""
    return ["/usr/bin/dnsdist", "--supervised", "--disable-syslog", "--config", config]

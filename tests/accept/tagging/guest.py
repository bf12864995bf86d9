# SPDX-License-Identifier: AGPL-3.0-or-later
"""One host of the lab on Debian's own kernel, where its agent makes real VLAN interfaces.

Engine and agent move into a guest, whose NICs are spliced to the host's cables. It ends with the lab.
"""

from __future__ import annotations

import socket
import threading
import time
from contextlib import suppress
from pathlib import Path

from lab import Lab, bootstrap, kernel, netns, processes, topology
from lab.daemons import script
from lab.engines import WEIGHTS
from lab.processes import Process
from lab.shell import LabError, run, tail, wait_until

BOOT_TIMEOUT = 600.0  # s
CARRIER_POLL = 0.2  # s
_NICS = (topology.nic(0), topology.nic(1), topology.MANAGEMENT_NIC)
_HOST = """
address=$1 socket=$2 images=$3; shift 3
for nic in eth0 eth1 eth2; do ip link set $nic up; done
ip address add $address/24 dev eth2
rm -f $socket
export GOGC=400
containerd --root /run/containerd-data 2>/run/containerd.log &
until [ -S /run/containerd/containerd.sock ]; do sleep 1; done
dockerd -H unix://$socket --containerd /run/containerd/containerd.sock --data-root /run/docker-data \\
  --live-restore --bridge none --iptables=false --log-level error &
until [ -S $socket ]; do sleep 1; done
docker -H unix://$socket load --quiet --input $images
exec "$@"
"""


class Guest:
    """Takes the place of a host that has no nodes yet; `folder` is for its files. Raises LabError."""

    def __init__(self, lab: Lab, host: str, folder: Path) -> None:
        self._lab = lab
        self._host = host
        self._folder = folder
        self._netns = lab.settings.netns(host)
        self.log = lab.settings.directory / host / "guest.log"

    def boot(self, images: Path) -> None:
        """Start it with what `docker save` wrote, and wait until its agent is connected."""
        lab, host, settings = self._lab, self._host, self._lab.settings
        lab.stop_daemon(f"agent-{host}")
        agent = [script("odyssey-agent"), "--config", str(bootstrap.config_file(settings, f"agent-{host}"))]
        words = [settings.management_address(host), str(settings.docker_socket(host)), str(images), *agent]
        argv = kernel.qemu(settings.cache, self._folder, ["sh", "-ec", _HOST, "sh", *words])
        argv += ["-monitor", f"unix:{self._folder}/monitor,server=on,wait=off"]
        for nic in _NICS:
            argv += self._splice(nic)
        self.log.unlink(missing_ok=True)
        inside = tuple(netns.inside(self._netns, argv))
        pid = processes.start(Process("guest", inside, self._folder / "pid", self.log, str(self._folder)))
        for place, _, _ in WEIGHTS:  # it weighs as the host's containers would
            if (place / self._netns / "cgroup.procs").exists():
                (group := place / self._netns / "guest").mkdir(exist_ok=True)
                (group / "cgroup.procs").write_text(str(pid), encoding="ascii")

        def connected() -> bool:
            if not processes.alive(pid):
                raise LabError(f"the guest of {host} has ended{tail(self.log)}")
            return any(peer["name"] == host for peer in lab.daemons.call("status", {})["peers"])

        wait_until(connected, BOOT_TIMEOUT, f"{host} connects from its guest", self.log, poll=2)
        threading.Thread(target=self._pass_carriers, args=(pid,), daemon=True).start()

    def _pass_carriers(self, pid: int) -> None:
        """Give the guest's NICs the carriers of the cables, until it ends: a splice passes only frames."""
        with suppress(OSError, LabError), socket.socket(socket.AF_UNIX) as monitor:  # both go with the lab
            monitor.connect(f"{self._folder}/monitor")
            told = dict.fromkeys(_NICS, "on")
            while processes.alive(pid):
                links = netns.links(self._netns)
                now = {nic: "on" if "LOWER_UP" in links[nic]["flags"] else "off" for nic in _NICS if nic in links}
                for nic, state in now.items() - told.items():
                    monitor.sendall(f"set_link {nic} {state}\n".encode())
                    monitor.recv(1 << 16)  # its echo
                told = now
                time.sleep(CARRIER_POLL)

    def _splice(self, nic: str) -> list[str]:
        """Pass all frames between a NIC and a new tap, in place of tags.c; returns what gives it to QEMU."""
        tap, mac = f"tap-{nic}", netns.links(self._netns)[nic]["address"]
        netns.ip(self._netns, f"tuntap add {tap} mode tap", f"link set {tap} up")
        lines = [f"qdisc replace dev {nic} clsact", f"qdisc del dev {nic} clsact"]
        for here, there in ((nic, tap), (tap, nic)):
            lines.append(f"qdisc add dev {here} clsact")
            lines.append(f"filter add dev {here} ingress u32 match u32 0 0 action mirred egress redirect dev {there}")
        run(netns.inside(self._netns, ["tc", "-batch", "-"]), stdin="\n".join(lines))
        return [
            "-netdev", f"tap,id={nic},ifname={tap},script=no,downscript=no,vnet_hdr=off",
            "-device", f"virtio-net-pci,netdev={nic},mac={mac},romfile=",
        ]  # fmt: skip

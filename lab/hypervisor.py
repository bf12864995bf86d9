# SPDX-License-Identifier: AGPL-3.0-or-later
"""Lets a host of the lab run machines: a libvirtd of its own, a bridge, and DHCP on the management network."""

from __future__ import annotations

import shutil
import signal
import sys
from collections.abc import Mapping
from pathlib import Path

from lab import netns, processes, topology
from lab.engines import WEIGHTS
from lab.netns import Cable, End
from lab.processes import Process
from lab.settings import Settings
from lab.shell import LabError, Progress, run, wait_until

HOST = "h3"
BRIDGE = "br-machines"
START_TIMEOUT = 120.0
"""Seconds until libvirtd answers and has asked QEMU what it can do: 2 on an idle machine."""
BUILD_TIMEOUT = 1800.0
"""Seconds to build the host image: 150 the first time."""

# The control groups are the lab's, and QEMU as another user would be probed anew at every call: /dev/kvm is root's.
_QEMU_CONF = """\
user = "root"
group = "root"
security_driver = "none"
remember_owner = 0
namespaces = []
cgroup_controllers = []
"""
_DHCP_CONF = f"""\
interface {topology.BRIDGE}
start 192.0.2.100
end 192.0.2.199
option subnet 255.255.255.0
lease_file {{state}}/leases
pidfile {{state}}/own.pid
"""
_LIBVIRTD_CONF = 'auth_unix_ro = "none"\nauth_unix_rw = "none"\n'
# libvirt has its folders compiled in, and insists on its user. A fresh /sys shows the interfaces of this namespace.
_PRIVATE = """
for pair in etc:/etc/libvirt lib:/var/lib/libvirt run:/run/libvirt log:/var/log/libvirt cache:/var/cache/libvirt; do
  mkdir -p "$0/${pair%:*}" "${pair#*:}"; mount --bind "$0/${pair%:*}" "${pair#*:}"
done
{ cat /etc/passwd; echo libvirt-qemu:x:64055:64055::/:/bin/false; } > "$0/passwd"; mount --bind "$0/passwd" /etc/passwd
{ cat /etc/group; echo libvirt-qemu:x:64055:; } > "$0/group"; mount --bind "$0/group" /etc/group
umount --recursive --lazy /sys; mount -t sysfs sysfs /sys
exec "$@"
"""


class Libvirtd:
    """libvirtd and virtlogd in one network namespace, with all their files below one folder. Raises LabError."""

    def __init__(self, directory: Path, namespace: str) -> None:
        self.directory = directory
        self.uri = f"qemu+unix:///system?socket={directory}/run/libvirt-sock"
        self._netns = namespace

    @property
    def table(self) -> Mapping[str, str]:
        """[libvirt] of an agent that uses it. KVM is not asked for: it does not work wherever /dev/kvm is."""
        return {"bridge": BRIDGE, "uri": self.uri, "type": "qemu", "disks": str(self.directory / "disks")}

    def pid(self, program: str = "libvirtd") -> int | None:
        """The process number, or None."""
        process = self._process(program)
        return processes.pid_of(process.pidfile, process.mark)

    def up(self) -> None:
        """Start both unless they run, and wait until machines can be made."""
        if not Path("/usr/sbin/libvirtd").exists():
            raise LabError("libvirtd is missing; run: .ci/install deb host-image hypervisor")
        if BRIDGE not in netns.links(self._netns):  # without ARP: it would answer for the host's address
            netns.ip(self._netns, f"link add {BRIDGE} type bridge", f"link set {BRIDGE} arp off up")
        (self.directory / "etc").mkdir(parents=True, exist_ok=True)
        (self.directory / "etc/qemu.conf").write_text(_QEMU_CONF, encoding="ascii")
        (self.directory / "etc/libvirtd.conf").write_text(_LIBVIRTD_CONF, encoding="ascii")
        for program, socket in (("virtlogd", "virtlogd-sock"), ("libvirtd", "libvirt-sock")):
            if self.pid(program) is None:
                process, file = self._process(program), self.directory / "run" / socket
                file.unlink(missing_ok=True)
                processes.start(process)
                wait_until(file.exists, START_TIMEOUT, f"{program} listens", process.log)
        run(self.command("capabilities"), timeout=START_TIMEOUT)

    def down(self) -> None:
        """End both and all machines, and remove their files. The logs of the two stay."""
        inside = netns.processes(self._netns)
        ours = [pid for pid in inside if f"{self.directory}/" in processes.command_line(pid)]
        processes.stop([(f"pid {pid} of {self.directory}", pid) for pid in ours], number=signal.SIGKILL)
        for name in ("etc", "lib", "run", "log", "disks"):
            shutil.rmtree(self.directory / name, ignore_errors=True)

    def command(self, *arguments: str) -> list[str]:
        """The command line of virsh for it."""
        return ["virsh", "--quiet", "--connect", self.uri, *arguments]

    def virsh(self, *arguments: str) -> str:
        """Run virsh, and return what it prints."""
        return run(self.command(*arguments)).strip()

    def _process(self, program: str) -> Process:
        private = ["unshare", "--mount", "--propagation=private", "sh", "-ec", _PRIVATE, str(self.directory)]
        own = [f"/usr/sbin/{program}", f"--pid-file={self.directory}/run/{program}.pid"]
        argv = netns.inside(self._netns, [*private, *own])
        files = self.directory / program
        return Process(program, tuple(argv), files.with_suffix(".pid"), files.with_suffix(".log"), f"{self.directory}/")


class Hypervisor(Libvirtd):
    """That of one host of a lab."""

    def __init__(self, settings: Settings, host: str) -> None:
        super().__init__(settings.directory / host / "libvirt", settings.netns(host))
        self.host = host
        self._settings = settings

    @property
    def wanted(self) -> bool:
        """Whether it was brought up since the lab was down."""
        return (self.directory / "etc").exists()

    def up(self) -> None:
        """With a second cable to the management network, so that the host's own stays as it is."""
        super().up()
        for place, _, _ in WEIGHTS:  # machines weigh as the host's containers do, or none boots in time beside tests
            if (place / self._netns / "cgroup.procs").exists():
                (group := place / self._netns / "machines").mkdir(exist_ok=True)
                (group / "cgroup.procs").write_text(str(self.pid()), encoding="ascii")
        management, state = self._settings.netns("mgmt"), self._settings.directory / "dhcp"
        cable = Cable(End(self._netns, "mgmt1"), End(management, f"v-{self.host}"), offload=True)
        netns.connect(cable)
        netns.join_bridge(cable.a, BRIDGE)
        netns.join_bridge(cable.b, topology.BRIDGE)
        state.mkdir(exist_ok=True)
        (state / "leases").touch()
        (state / "udhcpd.conf").write_text(_DHCP_CONF.format(state=state), encoding="utf-8")
        argv = netns.inside(management, ["busybox", "udhcpd", "-f", "-a", "100", str(state / "udhcpd.conf")])
        processes.start(Process("udhcpd", tuple(argv), state / "udhcpd.pid", state / "udhcpd.log", f"{state}/"))


def host_image(settings: Settings, clone: Path, progress: Progress) -> Path:
    """The host image of the sources in `clone`; it is built unless the cache has it. Raises LabError."""
    progress("looking for the host image; to build it takes one to three minutes")
    command = [sys.executable, "-m", "release", "cached-host-image"]
    return Path(run(["env", "-C", str(clone), f"ODYSSEY_CACHE={settings.cache}", *command], timeout=BUILD_TIMEOUT)
                .splitlines()[-1])  # fmt: skip

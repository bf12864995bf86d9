# SPDX-License-Identifier: AGPL-3.0-or-later
"""python -m lab.kernel COMMAND...: run it on Debian's own kernel, for the modules that this machine's lacks.

QEMU emulates one processor. The command sees this machine's files; what it writes stays in the guest's memory.
"""

from __future__ import annotations

import re
import shlex
import shutil
import subprocess
import sys
import tempfile
from collections.abc import Sequence
from pathlib import Path

from lab.settings import Settings
from lab.shell import LabError, run

PACKAGE = "linux-image-amd64"
FETCH_TIMEOUT = 600.0
"""Seconds to get its 70 MB, and again to unpack them."""

_BOOT_MODULES = ("virtio_pci", "virtio_net", "9pnet_virtio", "9p", "overlay")
_INIT = """\
#!/busybox sh
set -e
for module in /*.ko; do /busybox insmod $module; done
/busybox mkdir /lower /memory /new
/busybox mount -t 9p -o ro,trans=virtio,cache=loose,msize=262144 root /lower
/busybox mount -t tmpfs -o size=20g memory /memory
/busybox mkdir /memory/upper /memory/work
/busybox mount -t overlay -o lowerdir=/lower,upperdir=/memory/upper,workdir=/memory/work root /new
exec /busybox switch_root /new /bin/sh "$job"
"""
# Docker cannot keep its layers on an overlay, so temporary files go to /run. The sizes keep agents from alarms.
_JOB = """\
export PATH=/usr/sbin:/usr/bin:/sbin:/bin HOME=/root LANG=C.UTF-8 TMPDIR=/run/tmp
mount -t proc proc /proc; mount -t sysfs sys /sys; mount -t cgroup2 cgroup /sys/fs/cgroup
mount -t devtmpfs dev /dev; mount -t tmpfs -o size=20g run /run
mkdir -p /dev/pts /dev/shm /lib/modules $TMPDIR; mount -t devpts pts /dev/pts; ln -s /proc/self/fd /dev/fd
mount --bind {modules} /lib/modules
ip link set lo up
cd {directory} && {command} </dev/null
echo $? >/dev/ttyS1
busybox poweroff -f
"""


def qemu(cache: Path, folder: Path, command: Sequence[str]) -> list[str]:
    """The command line of a guest without NICs that runs `command`, and leaves its exit code in `folder`/status.

    Raises LabError if the kernel is neither in the cache nor to be had.
    """
    kernel, job = _kernel(cache), folder / "job"
    places = {"modules": shlex.quote(f"{kernel}/lib/modules"), "directory": shlex.quote(str(Path.cwd()))}
    job.write_text(_JOB.format(command=shlex.join(command), **places), encoding="utf-8")
    return [
        "qemu-system-x86_64", "-nodefaults", "-display", "none", "-no-reboot", "-m", "2G",
        "-kernel", str(next(kernel.glob("boot/vmlinuz-*"))), "-initrd", str(_initrd(kernel, folder)),
        "-append", f"console=ttyS0 loglevel=3 panic=-1 mitigations=off no_timer_check cryptomgr.notests job={job}",
        "-virtfs", "local,path=/,mount_tag=root,security_model=none,readonly=on,multidevs=remap",
        "-serial", "stdio", "-serial", f"file:{folder}/status",
    ]  # fmt: skip


def _kernel(cache: Path) -> Path:
    """The folder with the files of the newest kernel that apt knows. Installed, it would change how we boot."""
    found = re.search(r"Depends: linux-image-(\S+)", run(["env", "LC_ALL=C", "apt-cache", "depends", PACKAGE]))
    if found is None:
        raise LabError(f"apt does not know {PACKAGE}; run on Debian for amd64: apt-get update")
    kernel = cache / f"linux-image-{found[1]}"
    if not kernel.exists():
        cache.mkdir(parents=True, exist_ok=True)
        with tempfile.TemporaryDirectory(dir=cache) as work:
            run(["env", "-C", work, "apt-get", "download", kernel.name], timeout=FETCH_TIMEOUT)
            run(["dpkg-deb", "-x", str(next(Path(work).glob("*.deb"))), f"{work}/files"], timeout=FETCH_TIMEOUT)
            run(["depmod", "-b", f"{work}/files", found[1]], timeout=FETCH_TIMEOUT)
            Path(work, "files").rename(kernel)
    return kernel


def _initrd(kernel: Path, folder: Path) -> Path:
    """Make the archive that mounts our files; its modules are numbered in the order in which they load."""
    (files := folder / "initrd").mkdir()
    release = kernel.name.removeprefix("linux-image-")
    needed = run(["modprobe", "-d", str(kernel), "-S", release, "--show-depends", "--all", *_BOOT_MODULES])
    for number, module in enumerate(dict.fromkeys(re.findall(r"^insmod (\S+)", needed, re.MULTILINE))):
        shutil.copy(module, files / f"{number:02}.ko")
    shutil.copy("/bin/busybox", files)
    (files / "init").write_text(_INIT, encoding="ascii")
    run(["env", "-C", str(files), "sh", "-ec", "chmod +x init; ls | busybox cpio -o -H newc >../initrd.cpio"])
    return folder / "initrd.cpio"


def main(command: Sequence[str]) -> int | str:
    """Returns the command's exit code, or why there is none."""
    with tempfile.TemporaryDirectory(prefix="kernel-") as work:
        try:
            argv = qemu(Settings.from_environment().cache, Path(work), command)
        except LabError as error:
            return f"lab.kernel: {error}"
        # Its clock counts instructions, 2 ns each: so limits of time hold however slow or busy this machine is.
        subprocess.run([*argv, "-icount", "shift=1"], stdin=subprocess.DEVNULL, check=True)
        status = Path(work, "status").read_bytes().strip()
    return int(status) if status else "lab.kernel: the guest ended before the command did"


if __name__ == "__main__":
    sys.exit(main(sys.argv[1:]) if sys.argv[1:] else __doc__)

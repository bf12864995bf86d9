# SPDX-License-Identifier: AGPL-3.0-or-later
"""The disk from which the machines of a pool boot: Debian, Docker and the agent, and nothing of any cluster."""

from __future__ import annotations

import hashlib
import os
import shutil
import tempfile
from pathlib import Path

from lab.bare import disks
from lab.shell import LabError, Progress, run
from release import environment, packages
from release.history import Sources

FILES = Path(__file__).with_name("host")
"""Laid over Debian's files."""
DEBIANS = (
    "apparmor", "busybox-static", "ca-certificates", "dbus", "docker.io", "e2fsprogs", "fdisk", "grub-pc-bin",
    "iproute2", "kmod", "linux-image-cloud-amd64", "nftables", "python3", "rsync", "systemd-resolved", "systemd-sysv",
    "systemd-timesyncd", "tiny-initramfs", "udev",
)  # fmt: skip
OURS = ("odyssey", "odyssey-agent")
SLOTS = {"mgmt0": 0x03, **{f"nic{number}": 0x10 + number for number in range(8)}}
"""The PCI slot of each network card, as agents/libvirt/domain.py chooses it."""
SIZE_MIB, START_MIB = 1536, 1
"""Of the disk, and where its one partition begins: GRUB lies before it."""
CACHED = 4
"""Images that the cache keeps."""
STEP_TIMEOUT = 600.0
"""Seconds for one step over the whole file system: 10 on an idle machine."""
# Under software emulation the kernel would distrust its quickest clock, and on a busy hypervisor its timer.
_GRUB = """\
set root=(hd0,msdos1)
linux /vmlinuz root=/dev/vda1 rw console=ttyS0,115200 quiet panic=10 tsc=reliable no_timer_check
initrd /initrd.img
boot
"""
_CONFIGURE = """\
export PATH=/usr/sbin:/usr/bin
dpkg --force-unsafe-io --install /tmp/*.deb
version=$(ls /lib/modules)
mktirfs -o "/boot/initrd.img-$version" -m no -M no --include-modules=virtio_pci,virtio_blk "$version"
grub-mkimage --format=i386-pc --prefix=/boot --config=/tmp/grub.cfg --output=/tmp/core.img \
    biosdisk part_msdos ext2 linux
systemctl enable systemd-networkd systemd-resolved systemd-timesyncd odyssey-agent
# Nobody can sign in at the console, and a machine is replaced, not upgraded.
systemctl mask getty.target serial-getty@ttyS0.service apt-daily.timer apt-daily-upgrade.timer e2scrub_reap.service
# Each of these costs seconds under software emulation. Docker loads its profile of AppArmor by itself.
systemctl mask modprobe@.service systemd-binfmt.service systemd-pstore.service apparmor.service
systemctl set-default multi-user.target
# What tells of the machine that built it, or would be the same in all that boot it.
rm -f /etc/hostname /etc/ssh/ssh_host_* /var/lib/dbus/machine-id /var/lib/systemd/random-seed
rm -rf /etc/apt/sources.list /etc/apt/sources.list.d/* /etc/apt/apt.conf.d/99mmdebstrap
: > /etc/machine-id
ln -sf /run/systemd/resolve/resolv.conf /etc/resolv.conf
printf '127.0.0.1 localhost\\n::1 localhost\\n' > /etc/hosts
"""
_HOST_KEYS = "[Service]\nExecStartPre=\nExecStartPre=ssh-keygen -A\n"


def build(sources: Sources, image: Path, cache: Path, progress: Progress, ssh_key: Path | None = None) -> None:
    """Write the qcow2 file `image`; with `ssh_key`, a public one, root may sign in. Raises LabError, OSError."""
    if os.geteuid() != 0 or run(["dpkg", "--print-architecture"]).strip() != "amd64":
        raise LabError("the host image is built by root, on amd64")
    key = _public(ssh_key) if ssh_key else None
    base = disks.disk((*DEBIANS, "openssh-server") if key else DEBIANS, cache, progress)
    (sources.root / "build").mkdir(exist_ok=True)
    with tempfile.TemporaryDirectory(dir=sources.root / "build") as temporary:
        work, root = Path(temporary), Path(temporary, "root")
        root.mkdir()
        run(["tar", "--numeric-owner", "--xattrs", "-C", str(root), "-xf", str(base)], timeout=STEP_TIMEOUT)
        version = sources.build_version()
        ours = [one for one in packages.packages(version) if one.name in OURS]
        packages.pack(ours, version, sources, work, root / "tmp", sources.root / "build", progress)
        _lay_over(root, key)
        run(["chroot", str(root), "sh", "-e"], stdin=_CONFIGURE, timeout=STEP_TIMEOUT)
        _write_disk(root, work / "disk.raw")
        image.parent.mkdir(parents=True, exist_ok=True)
        draft = image.with_suffix(f".{os.getpid()}.draft")
        try:
            run(["qemu-img", "convert", "-f", "raw", "-O", "qcow2", str(work / "disk.raw"), str(draft)],
                timeout=STEP_TIMEOUT)  # fmt: skip
            draft.rename(image)
        finally:
            draft.unlink(missing_ok=True)
    progress(f"{image} ({image.stat().st_size // 1_000_000} MB)")


def cached(sources: Sources, cache: Path, progress: Progress) -> Path:
    """The image of these sources in the cache; it is built if it is not there. Raises LabError, OSError."""
    image = cache / f"host-{_digest(sources)}.qcow2"
    if not image.exists():
        build(sources, image, cache, progress)
    image.touch()
    for old in sorted(cache.glob("host-*.qcow2"), key=lambda file: file.stat().st_mtime)[:-CACHED]:
        old.unlink(missing_ok=True)
    return image


def _digest(sources: Sources) -> str:
    """Names the content of all that the image is made of, but for Debian's packages and the documents."""
    found = hashlib.sha256((sources.root / "requirements.lock").read_bytes())
    for folder in (*environment.HOUSES, "release", "systemd"):
        for file in sorted((sources.root / folder).rglob("*")):
            if file.is_file() and "__pycache__" not in file.parts:
                found.update(bytes(file.relative_to(sources.root)) + b"\0" + file.read_bytes())
    return found.hexdigest()[:16]


def _public(file: Path) -> str:
    text = file.read_text(encoding="utf-8", errors="replace")
    if "PRIVATE KEY" in text or not text.startswith(("ssh-", "ecdsa-", "sk-")):
        raise LabError(f"{file} is no public key of SSH; name a file such as ~/.ssh/id_ed25519.pub")
    return text


def _lay_over(root: Path, key: str | None) -> None:
    texts = {str(file.relative_to(FILES)): file.read_text("utf-8") for file in FILES.rglob("*") if file.is_file()}
    for name, slot in SLOTS.items():
        texts[f"etc/systemd/network/10-{name}.link"] = f"[Match]\nPath=pci-0000:00:{slot:02x}.0\n[Link]\nName={name}\n"
    texts["tmp/grub.cfg"] = _GRUB
    if key:
        texts |= {"root/.ssh/authorized_keys": key, "etc/systemd/system/ssh.service.d/keys.conf": _HOST_KEYS}
    for name, text in texts.items():
        run(["install", "-D", "-m", "0644", "/dev/stdin", str(root / name)], stdin=text)  # whatever the umask is


def _write_disk(root: Path, raw: Path) -> None:
    """Without a loop device: GRUB's two parts lie where its first looks for the second, in sector 1."""
    loader = (root / "usr/lib/grub/i386-pc/boot.img").read_bytes()[:440].ljust(512, b"\0")
    raw.write_bytes(loader + (root / "tmp/core.img").read_bytes())
    os.truncate(raw, SIZE_MIB << 20)
    shutil.rmtree(root / "tmp")
    run(["install", "-d", "-m", "1777", str(root / "tmp")])
    run(["sfdisk", "--quiet", "--wipe=never", str(raw)], stdin=f"label: dos\n{START_MIB}MiB,,L,*\n")
    options = ["-q", "-t", "ext4", "-L", "root", "-E", f"offset={START_MIB << 20},nodiscard", "-d", str(root)]
    run(["mke2fs", *options, str(raw), f"{SIZE_MIB - START_MIB}M"], timeout=STEP_TIMEOUT)

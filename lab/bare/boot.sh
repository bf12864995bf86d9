#!/bin/sh
# SPDX-License-Identifier: AGPL-3.0-or-later
# Process 1 of a bare machine: what a kernel and an installer would have done, then systemd.
set -eu

for place in /sys/fs/cgroup /sys/fs/cgroup/*; do
    [ -L "$place" ] || mount -o remount,bind,rw "$place"
done
mount -o remount,rw /proc/sys
mount --make-rshared /
mkdir -p /dev/net
mknod /dev/net/tun c 10 200

if [ ! -e /root/.ssh/id_ed25519 ]; then
    install -D -m 0600 /lab/key /root/.ssh/id_ed25519
    install -m 0600 /lab/key.pub /root/.ssh/authorized_keys
    printf 'StrictHostKeyChecking no\nUserKnownHostsFile /dev/null\nLogLevel error\n' > /root/.ssh/config
    printf 'source /etc/network/interfaces.d/*\n%s\n' "$INTERFACES" > /etc/network/interfaces
    rm -f /.dockerenv
    # These would change the one kernel that all machines share.
    systemctl --quiet mask systemd-sysctl systemd-modules-load systemd-binfmt systemd-pstore apparmor getty.target
    # Its unit insists on the kernel's module, without which it forwards in user space.
    mkdir -p /etc/systemd/system/ovs-vswitchd.service.d
    cat > /etc/systemd/system/ovs-vswitchd.service.d/no-module.conf <<END
[Service]
ExecStart=
ExecStart=/usr/sbin/ovs-vswitchd -vconsole:off --log-file --pidfile --detach
END
fi
exec env -i container=docker /lib/systemd/systemd

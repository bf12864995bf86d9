# SPDX-License-Identifier: AGPL-3.0-or-later
# Typed on the desk after docs/install.md: whatever makes a daemon touch something that its unit may forbid.
ctl() { ssh h1 odysseyctl "$@"; }
within() { for _ in $(seq "$1"); do "${@:2}" && return; sleep 1; done; return 1; }

echo "== a node with a secret, a file, a volume, IPv6 and a command as its health check"
echo -n sesame | ctl secret set kept/word
ctl platform apply - <<'END'
{"platform": "kept", "networks": {"db": {
  "image": "hello:1", "command": ["/bin/busybox", "sleep", "86400"], "subnet6": "fd00:0:0:7::/64",
  "secrets": {"word": "/run/secrets/word"}, "files": {"/etc/motd": {"text": "welcome"}}, "stateful": {"volume": "/data"},
  "health": {"type": "command", "command": ["/bin/busybox", "true"]}, "resources": {"cpus": 0.25, "memoryMiB": 32}
}}}
END
test "$(ctl exec kept-db-1 -- /bin/busybox cat /run/secrets/word /etc/motd)" = sesamewelcome

echo "== cp, run, logs, top"
ssh h1 'echo treasure > chest; odysseyctl cp chest kept-db-1:/data/chest'
test "$(ctl run hello/web -- /bin/busybox echo once)" = once
ctl logs hello/web
ctl top --once -o json | grep -c memory
ctl volume ls

echo "== the volume moves"
there=$(ssh h3 docker ps | grep kept-db-1 > /dev/null && echo h2 || echo h3)
ctl volume move kept-db-1 "$there"
test "$(ctl exec kept-db-1 -- /bin/busybox cat /data/chest)" = treasure

echo "== a command that does not end is ended"
ctl platform apply - <<'END'
{"platform": "slow", "networks": {"app": {
  "image": "hello:1", "command": ["/bin/busybox", "sleep", "86400"], "user": "4321",
  "health": {"type": "command", "command": ["/bin/busybox", "sh", "-c", "! test -e /dev/shm/ill || exec sleep 4444"],
             "timeout": 0.5, "failures": 100},
  "resources": {"cpus": 0.25, "memoryMiB": 32}
}}}
END
ctl exec slow-app-1 -- /bin/busybox touch /dev/shm/ill
sleep 8
processes=$(ctl exec slow-app-1 -- /bin/busybox ps)
test "$(grep -c 'sleep 4444' <<< "$processes")" -le 2
ctl platform rm slow --yes

echo "== the secret outlives its agent and Docker"
ssh "$there" systemctl restart odyssey-agent docker
ssh "$there" docker restart -t 0 kept-db-1
ctl doctor --wait 1m
within 30 ctl exec kept-db-1 -- /bin/busybox grep -q sesame /run/secrets/word

echo "== an agent that hangs is started again"
before=$(ssh h2 systemctl show -P MainPID odyssey-agent)
ssh h2 kill -STOP "$before"
within 120 ssh h2 "! test -e /proc/$before"
ctl doctor --wait 1m

echo "== odyssey-netconf and a second controller join"
ssh h2 dist/install odyssey-controller > /dev/null
ssh h1 tar -C /etc/odyssey/pki -c openflow | ssh h2 tar -C /etc/odyssey/pki -x --no-same-owner
ctl host join netconf --role netconf | ssh h2 sh
ctl host join controller-2 --role controller | ssh h2 sh
for switch in sw1 sw2; do ssh $switch ovs-vsctl set-controller odyssey ssl:192.0.2.11:6653 ssl:192.0.2.12:6653; done
ssh h2 odysseyctl doctor --wait 1m -o wide | grep "openflow/cert.pem is good"
ctl doctor --wait 1m

echo "== an operator asks from elsewhere"
ctl host join alice --role operator | ssh h3 sh
ssh h3 odysseyctl --server 192.0.2.11:7420 doctor --wait 1m -o wide | grep "sw1:49 is cabled to sw2:49"

echo "== every daemon renews its certificate, for a new CA"
ctl ca init --cluster dc1 --dir /etc/odyssey/ca-next
ssh h1 chown -R odyssey: /etc/odyssey/ca-next
ctl ca rotate --next /etc/odyssey/ca-next || test $? = 6
sleep 10
for switch in sw1 sw2; do
    ctl ca issue switch $switch --dir /etc/odyssey/ca-next --out /etc/odyssey/switches/$switch
    ssh h1 tar -C /etc/odyssey/switches/$switch -ch {key,cert}.pem | ssh $switch tar -C /etc/openvswitch -x
    ssh $switch ovs-vsctl set-ssl /etc/openvswitch/{key,cert}.pem /etc/openvswitch/$switch/controllers.pem
    ssh $switch ovs-appctl bridge/reconnect odyssey
done
within 90 ssh h1 'odysseyctl ca status -o json | grep -q "\"phase\": \"steady\""' || { ctl ca status; false; }
ctl doctor --wait 1m
ctl network scale hello/web 4

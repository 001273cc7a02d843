#!/bin/bash
# What an operator does on a fresh Debian: install, start and pair two clusters, fail over a namespace, remove
# everything. Runs in its own root and network, without systemd.
set -euo pipefail
export PATH=/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin HOME=/root

fail() {
    echo "fresh.sh: $1"
    exit 1
}

# What dpkg and the list of users keep for themselves, and what is not on the disk, are no traces.
everything() {
    find / -xdev \( -path /proc -o -path /sys -o -path /dev -o -path /tmp -o -path /var/log -o -path /var/lib/dpkg -o -path '/etc/*-' \) -prune -o -print | sort
}

# The server as the unit starts it: its user, its folder.
server() {
    (cd /var/lib/meridian && exec setpriv --reuid meridian --regid meridian --clear-groups meridian server --config "$1") \
        >"/tmp/$2.log" 2>&1 &
}

stop() {
    kill "$1"
    wait "$1" || fail "a server did not stop well"
}

soon() {
    for _ in $(seq 100); do
        if "$@" >/tmp/soon.log 2>&1; then return; fi
        sleep 0.2
    done
    cat /tmp/soon.log /tmp/*.log
    fail "waited for: $*"
}

mount -t proc proc /proc
everything >/tmp/before
dpkg --install /meridian.deb
meridian --version
[ "$(stat -c %U:%a /var/lib/meridian)" = meridian:750 ] || fail "the data folder is not the server's alone"
[ "$(stat -c %G:%a /etc/meridian/cluster.yaml)" = meridian:640 ] || fail "others can read the configuration"

# As installed, the configuration runs one cluster.
server /etc/meridian/cluster.yaml one
soon meridian status
stop $!

server /usr/share/doc/meridian/examples/cluster-a.yaml a
a=$!
server /usr/share/doc/meridian/examples/cluster-b.yaml b
b=$!
soon meridian status --address 127.0.0.1:7233
soon meridian status --address 127.0.0.1:8233
temporal operator cluster upsert --address 127.0.0.1:7233 --frontend-address 127.0.0.1:8233 --enable-connection --enable-replication
temporal operator cluster upsert --address 127.0.0.1:8233 --frontend-address 127.0.0.1:7233 --enable-connection --enable-replication
temporal operator namespace create --address 127.0.0.1:7233 --global --cluster a --cluster b --active-cluster a --namespace shop
soon temporal workflow start --address 127.0.0.1:7233 -n shop --type Greet --task-queue hello --workflow-id one
# Temporal's command line finds ours as its plug-in.
temporal failover --help | grep -q -- --max-pause || fail "temporal failover does not explain itself"
soon temporal failover shop --to b --plan --address 127.0.0.1:8233
temporal failover shop --to b --address 127.0.0.1:8233
temporal workflow signal --address 127.0.0.1:8233 -n shop --workflow-id one --name hi
meridian workflow tree --address 127.0.0.1:8233 -n shop -w one
stop "$a"
stop "$b"

dpkg --remove meridian
[ -e /etc/meridian/cluster.yaml ] || fail "the configuration goes before it is purged"
dpkg --purge meridian
everything >/tmp/after
left=$(diff /tmp/before /tmp/after | grep '^[<>]' | grep -v '^> /var/lib/meridian' || true)
[ -z "$left" ] || fail "it left traces: $left"
[ -s /var/lib/meridian/cluster.db ] || fail "the data is gone"

#!/bin/bash
# SPDX-License-Identifier: Apache-2.0
# `configure --disable-server` on a host without the server's libraries builds and
# installs clients that work with a node of the ordinary build.
set -eu
. "${top_srcdir:?}/tests/portable/lib.sh"
require dpkg
cd "$work"

copy_host
inside dpkg --remove --force-depends libjs-chart.js lib{raft,uv1,lz4,yaml,wslay}-dev \
	libuv1 libwslay1 >/dev/null 2>&1
expect_status 1 inside "$top_srcdir/contrib/setup" --check
inside "$top_srcdir/contrib/setup" --check --clients
mkdir build
cd build
refused 1 'libuv|libraft' inside "$top_srcdir/configure" --quiet
inside "$top_srcdir/configure" --quiet --disable-server --enable-werror CFLAGS=-O0 CC="$CC"
inside make -s -j"${TEST_JOBS:-$(nproc)}" install
refused 2 'needs tallyd' inside make -s dist-bin
cd ..
prints '' find /mnt/upper/usr/local -name 'tallyd*'
ls /mnt/upper/usr/local/lib/systemd/system/tally{fs,-mirror}@.service

client() { inside /usr/local/bin/tally "$@"; }
start_configured node "backup: {dir: $work/backups}"
client set site/conf one
inside /usr/local/bin/tallyfs "$TALLY_SOCKET" /srv
prints one cat /mnt/root/srv/keys/site/conf
umount /mnt/root/srv
client mirror site "$work/site" --once
prints one cat site/conf
client backup create first
client set site/conf two
client restore --from first --yes
prints one client get site/conf
expect_status 0 client backup list --from "$work/backups"
expect_match first

client set site/conf three
client restore first --from "$work/backups" --yes
prints one client get site/conf

# Nothing is touched by the commands that need the missing library.
stop_daemon
cp -a node/data before
for command in doctor log-info 'recover --yes' "restore --from $work/backups"; do
	# shellcheck disable=SC2086 # a command with options
	not client $command -D "$work/node/data" 2>"$work/err"
	expect_err 'needs libraft.*--disable-server'
done
diff -r before node/data

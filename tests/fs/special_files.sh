#!/bin/bash
# SPDX-License-Identifier: Apache-2.0
# FIFOs, sockets and device nodes are stored as metadata and work on each host.
set -eu
. "${top_srcdir:?}/tests/lib/sh/mount.sh"

describe() { (cd "$1" && stat -c '%n %F %a %t:%T' -- *); }
same_as_source() { [ "$(describe "$1")" = "$(describe "$work/source")" ]; }

start_daemon "$work/node"
start_mount other
other=$mnt
on_socket start_mount admin # an API key creates no device
admin=$mnt
start_mount mnt
grep -q " $mnt fuse.tallyfs [^ ]*nosuid,nodev" /proc/mounts ||
	fail "not mounted nosuid,nodev: $(grep " $mnt " /proc/mounts)"

mkdir "$work/source"
mkfifo -m 640 "$work/source/fifo"
python3 -c 'import os, stat, sys; os.mknod(sys.argv[1], stat.S_IFSOCK | 0o600)' "$work/source/socket"
if [ "$(id -u)" -eq 0 ]; then
	mknod "$work/source/char" c 1 3
	mknod "$work/source/block" b 259 70000
fi

for space in keys blobs; do
	d=$mnt/$space/copy
	cp -a "$work/source" "$admin/$space/copy"
	same_as_source "$admin/$space/copy" || fail "cp -a to $space: $(describe "$admin/$space/copy")"
	wait_for same_as_source "$d"
	wait_for same_as_source "$other/$space/copy"
	[ "$(find "$d" -type p -o -type s | wc -l)" -eq 2 ] || fail "wrong types in the listing"
	[ ! -e "$d/char" ] || expect_errno EACCES cat "$d/char"

	echo through >"$d/fifo" &
	expect_value "$d/fifo" through
	wait $!
	(cd "$d" && python3 -c '
import socket
server, client = socket.socket(socket.AF_UNIX), socket.socket(socket.AF_UNIX)
server.bind("bound")
server.listen()
client.connect("bound")
client.send(b"x")
assert server.accept()[0].recv(1) == b"x"') || fail "a socket in $space does not work"
	mv "$d/bound" "$d/fifo"
	[ -S "$d/fifo" ] || fail "rename did not replace the FIFO"
	rm -r "$d"
done
stop_mount

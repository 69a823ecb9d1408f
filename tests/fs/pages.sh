#!/bin/bash
# SPDX-License-Identifier: Apache-2.0
# Readers of a blob do not see the padding of the kernel's pages, and the mount
# can crash or exit while dropping those pages waits for a read.
set -eu
# shellcheck source=tests/lib/sh/mount.sh
. "${top_srcdir:?}/tests/lib/sh/mount.sh"

start_daemon "$work/node"
start_mount other
other=$mnt
PROXY_HOLD_CHUNKS=$work/hold python3 "$top_srcdir/tests/lib/proxy.py" "$work/proxy" "$TALLY_SOCKET" &
daemon_pids="$daemon_pids $!"
wait_for test -S "$work/proxy"

# This depends on timing; the tests below show that a write waits for the drop.
if [ "${TEST_FULL:-}" = 1 ]; then
	start_mount direct
	run_python pages.py "$mnt" "$other"
fi

# Whether a thread of tallyfs waits in the kernel for a locked page.
is_dropping() {
	for pid in $(pgrep -f "^tallyfs .* $mnt\$"); do
		! grep -qs '^State:.D' "/proc/$pid"/task/*/status || return 0
	done
	return 1
}
has_exited() { ! pgrep -f "^tallyfs .* $mnt\$"; }
has_new_worker() { pgrep -P "$mount_pid" | grep -qvx "$worker"; }

# begin_drop NAME COMMAND: run the command on descriptor 7 of a blob while a read
# of it waits. Open it first, because open(2) would wait for that read too.
begin_drop() {
	TALLY_SOCKET=$work/proxy start_mount "$1"
	worker=$(pgrep -P "$mount_pid")
	{ : >"$work/hold" && wait_for test -s "$work/hold" && "$2"; } 7>>"$mnt/blobs/large" &
	caller=$!
	wait_for test -e "$work/hold"
	cat "$mnt/blobs/large" >"$work/read" &
	reader=$!
	wait_for test -s "$work/hold"
	wait_for is_dropping
}
lock() { flock 7; }
append() { echo more >&7; }

# A whole chunk, so that an append reads nothing.
head -c 4194304 /dev/urandom >"$work/large"
for call in lock append; do
	cp "$work/large" "$other/blobs/large"
	begin_drop "crash.$call" "$call"
	kill -KILL "$worker"
	wait_for has_new_worker
	rm "$work/hold"
	wait "$reader" "$caller" || :
	cmp -n 4194304 "$work/large" "$mnt/blobs/large"
	stop_mount

	cp "$work/large" "$other/blobs/large"
	begin_drop "exit.$call" "$call"
	kill -TERM "$mount_pid"
	wait_for has_exited
	rm "$work/hold"
	wait "$reader" "$caller" || :
done

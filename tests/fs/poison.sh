#!/bin/bash
# SPDX-License-Identifier: Apache-2.0
# A request that is pending at every crash of the worker may be the cause. It is
# failed before the supervisor gives up, and other callers continue. Before
# Linux 6.9, it fails at the first crash.
set -eu
. "${top_srcdir:?}/tests/lib/sh/mount.sh"

start_daemon "$work/node"
start_mount mnt
k=$mnt/keys
exec 5>>"$k/log"
echo 1 >&5

LC_ALL=C cat "$mnt/watch/nothing" 2>"$work/err" 3>&- 5>&- &
reader=$!
track "$reader"
has_failed() { grep -q 'connection abort' "$work/err"; }
waits() {
	[ "$(readlink "/proc/$reader/fd/3")" = "$mnt/watch/nothing" ] &&
		grep -q '^State:.S' "/proc/$reader/status"
}
restarted() { [ "$(grep -c 'resumed the mount' "$mnt.fs/log")" -eq "$1" ]; }
wait_for waits
for crashes in 1 2 3 4 5; do # SUPERVISOR_CRASHES_MAX
	stat -f "$mnt" >"$work/out" # ensures that the pending read was received
	worker=$(pgrep -P "$mount_pid")
	kill -KILL "$worker"
	wait_for restarted "$crashes"
done
wait_for has_failed
wait "$reader" || :
forget "$reader"
echo 2 >&5
exec 5>&-
expect_value "$k/log" '1
2'
stop_mount
stop_daemon

#!/bin/bash
# SPDX-License-Identifier: Apache-2.0
# A request that is under way each time tallyfs dies may be what kills it. It
# fails before the mount would be given up, and everybody else goes on. With a
# Linux before 6.9 it does so the first time.
set -eu
. "${top_srcdir:?}/tests/fs/lib.sh"

start_daemon "$work/node"
start_mount mnt
k=$mnt/keys
exec 5>>"$k/log"
echo 1 >&5

LC_ALL=C cat "$mnt/watch/nothing" 2>"$work/said" 3>&- 5>&- &
reader=$!
daemon_pids="$daemon_pids $reader"
has_failed() { grep -q 'connection abort' "$work/said"; }
waits() {
	[ "$(readlink "/proc/$reader/fd/3")" = "$mnt/watch/nothing" ] &&
		grep -q '^State:.S' "/proc/$reader/status"
}
goes_on() { [ "$(grep -c 'goes on with a mount' "$mnt.fs/log")" -eq "$1" ]; }
wait_for waits
for crashes in 1 2 3 4 5; do # SUPERVISOR_CRASHES_MAX
	stat -f "$mnt" >"$work/out" # is read behind the request that waits
	served=$(pgrep -P "$mount_pid")
	kill -KILL "$served"
	wait_for goes_on "$crashes"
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

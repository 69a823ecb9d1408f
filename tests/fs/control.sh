#!/bin/bash
# SPDX-License-Identifier: Apache-2.0
# The controls of a node and its debug files, through a mount.
set -eu
# shellcheck source=tests/lib/sh/mount.sh
. "${top_srcdir:?}/tests/lib/sh/mount.sh"
use_socket # administration
require jq

start_daemon "$work/node"
start_mount mnt

has() { # FILE FILTER
	jq -e "$2" "$mnt/$1"
}

echo 1 >"$mnt/ctl/drain"
expect_status 3 tally health
wait_for grep -q draining "$mnt/cluster/alarms"
echo served >"$mnt/keys/k"
echo 1 >"$mnt/ctl/undrain"
expect_status 0 tally health

echo s3 >"$mnt/ctl/breaker/trip"
wait_for has debug/breakers '.breakers[0].state == "tripped"'
echo s3 >"$mnt/ctl/breaker/reset"
wait_for has debug/breakers '.breakers[0].state == "closed"'
(echo other >"$mnt/ctl/breaker/trip") 2>/dev/null && fail "an unknown service was accepted"

exec 3<>"$mnt/ctl/gc"
echo 1 >&3
jq -e '.removed_chunks == 0' <&3
exec 3>&-
for i in $(seq 100); do
	echo "$i" >"$mnt/keys/n"
done
echo 1 >"$mnt/ctl/log-truncate"
wait_for has metrics/json '.tally_raft_log_entries < 70 and .tally_raft_last_index > 100'

has debug/threads 'any(.threads[]; .name == "raft")'
has debug/memory '.resident_bytes > 0'

# The mount reconnects after its change feed has been closed.
feed='[.connections[] | select(.state == "streaming")][0].id'
wait_for has debug/connections "$feed"
id=$(has debug/connections "$feed")
echo "$id" >"$mnt/ctl/disconnect"
wait_for has debug/connections "$feed | . != null and . != $id"
tally set k changed
wait_for grep -qx changed "$mnt/keys/k"

echo 1 >"$mnt/ctl/shutdown"
wait "$daemon_pid" || fail "tallyd exited with status $?"
forget "$daemon_pid"
stop_mount

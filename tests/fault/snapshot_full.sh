#!/bin/sh
# SPDX-License-Identifier: Apache-2.0
# A joining node's disk fills during the snapshot transfer (inject.c). It logs
# the error, discards the partial file, retries, and becomes a voter once there
# is space.
set -eu
. "${top_srcdir:?}/tests/lib/sh/common.sh"
. "$top_srcdir/tests/lib/sh/cluster.sh"
use_socket # faults of a node's disk
require jq

export TALLY_RAFT_HEARTBEAT_MS=50
keep_leader

has_failed() { # times
	[ "$(grep -c 'snapshot transfer failed .*reason="not enough disk space" error=TALLY_EFULL' \
		"$work/n2/log")" -ge "$1" ]
}

start_node 1
use 1
head -c 1000000 /dev/urandom >"$work/value"
http 'set?key=big/[1-20]' -H 'Content-Type: application/octet-stream' -T "$work/value" >/dev/null

inject write state/new/part enospc 5
with_faults launch 2 --join "$(peer 1)"
wait_for has_failed 1
[ ! -e "$work/n2/data/state/new/part" ] || fail "the partial snapshot was not removed"
kill -0 "$(pid_of 2)" || fail "the joining node has exited"
expect_status 0 tally set meanwhile 1
# The node retries, even after a restart.
crash 2
with_faults launch 2 --join "$(peer 1)"
wait_for has_failed 2
! holds 1 '[.members[] | select(.role == "voter")] | length == 2' ||
	fail "the node became a voter without a snapshot"

end_injection
wait_for has_voters 1 2
wait_for are_identical 1 2
expect_status 0 on 2 get meanwhile
for n in 1 2; do
	! grep -E ' (ERROR|CRITICAL) ' "$work/n$n/log" || fail "errors at node $n"
done
stop_daemon

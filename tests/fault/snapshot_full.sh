#!/bin/sh
# SPDX-License-Identifier: Apache-2.0
# A joining node's disk fills during the snapshot transfer (inject.c). It logs
# the error, discards the partial file, retries, and becomes a voter once there
# is space.
set -eu
# shellcheck source=tests/lib/sh/common.sh
. "${top_srcdir:?}/tests/lib/sh/common.sh"
require jq

port=$(python3 -c '
import socket
s = socket.socket()
s.bind(("127.0.0.1", 0))
print(s.getsockname()[1])')
(umask 077 && head -c 32 /dev/urandom | od -An -tx1 | tr -d ' \n' >"$work/secret")
TALLY_RAFT_ELECTION_TIMEOUT_MS=300
TALLY_RAFT_HEARTBEAT_MS=50
export TALLY_RAFT_ELECTION_TIMEOUT_MS TALLY_RAFT_HEARTBEAT_MS

launch_joining() {
	mkdir -p "$work/n2"
	LD_PRELOAD=${top_builddir:?}/tests/fault/inject.so INJECT_FILE=$work/rule \
		ASAN_OPTIONS=${ASAN_OPTIONS:-}:verify_asan_link_order=0:detect_leaks=0 \
		tallyd -D "$work/n2/data" -s "$work/n2/sock" \
		--listen-peer 127.0.0.1:0 --secret-file "$work/secret" \
		--join "127.0.0.1:$port" >>"$work/n2/log" 2>&1 &
	joining_pid=$!
	daemon_pids="$daemon_pids $joining_pid"
}

has_failed() { # times
	[ "$(grep -c 'snapshot transfer failed .*reason="not enough disk space" error=TALLY_EFULL' \
		"$work/n2/log")" -ge "$1" ]
}

# of N FIELD: print a status field of node N.
of() {
	curl -sf --max-time 5 --unix-socket "$work/n$1/sock" http://tally/status |
		jq -r ".$2"
}

is_same() {
	a=$(of 1 '"\(.visible_index) \(.state_hash)"')
	[ -n "$a" ] && [ "$a" = "$(of 2 '"\(.visible_index) \(.state_hash)"')" ]
}

is_voter() {
	[ "$(curl -sf --unix-socket "$work/n1/sock" http://tally/cluster |
		jq '[.members[] | select(.role == "voter")] | length')" = 2 ]
}

start_daemon "$work/n1" --listen-peer "127.0.0.1:$port" \
	--secret-file "$work/secret"
head -c 1000000 /dev/urandom >"$work/value"
curl -sf --max-time 60 --unix-socket "$work/n1/sock" \
	-H 'Content-Type: application/octet-stream' -T "$work/value" \
	'http://tally/db/api/v1/set?key=big/[1-20]' >/dev/null

echo write state/new/part enospc 5 >"$work/rule"
launch_joining
wait_for has_failed 1
[ ! -e "$work/n2/data/state/new/part" ] || fail "the partial snapshot was not removed"
kill -0 "$joining_pid" || fail "the joining node has exited"
expect_status 0 tally set meanwhile 1
# The node retries, even after a restart.
kill -KILL "$joining_pid"
wait "$joining_pid" 2>/dev/null || :
forget "$joining_pid"
launch_joining
wait_for has_failed 2
! is_voter || fail "the node became a voter without a snapshot"

rm "$work/rule"
wait_for is_voter
wait_for is_same
TALLY_SOCKET=$work/n2/sock
expect_status 0 tally get meanwhile
for n in 1 2; do
	! grep -E ' (ERROR|CRITICAL) ' "$work/n$n/log" || fail "errors at node $n"
done
stop_daemon

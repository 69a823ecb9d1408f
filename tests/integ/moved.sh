#!/bin/sh
# SPDX-License-Identifier: Apache-2.0
# Two of three nodes restart on new ports at once and rediscover each other
# through the third.
set -eu
. "${top_srcdir:?}/tests/lib/sh/common.sh"
require jq

make_secret
TALLY_RAFT_ELECTION_TIMEOUT_MS=300
TALLY_RAFT_HEARTBEAT_MS=50
export TALLY_RAFT_ELECTION_TIMEOUT_MS TALLY_RAFT_HEARTBEAT_MS

# address N: print the node's current peer address.
address() {
	sed -n 's/.*peer link listening address=//p' "$work/n$1/log" | tail -n 1
}

# sees N FILTER: the filter holds for node N's member list.
sees() {
	curl -sf --max-time 2 --unix-socket "$work/n$1/sock" \
		http://tally/cluster | jq -e "[.members[] | select($2)] |
			length == 3"
}

# start N [OPTION...]
start() {
	node=$1
	shift
	start_daemon "$work/n$node" --listen-peer 127.0.0.1:0 \
		--secret-file "$work/secret" "$@"
	eval "pid$node=\$daemon_pid"
}

pid1=0 pid2=0 pid3=0
start 1
first=$(address 1)
for n in 2 3; do
	start "$n" --join "$first"
	wait_for grep -q 'joined the cluster' "$work/n$n/log"
done
for n in 1 2 3; do
	wait_for sees "$n" '.role == "voter" and .status == "alive"'
done
for daemon_pid in "$pid2" "$pid3"; do
	kill_daemon
done
was="$(address 2) $(address 3)"
for n in 2 3; do
	start "$n"
done
for n in 1 2 3; do
	wait_for sees "$n" '.role == "voter" and .status == "alive"'
done
[ "$(address 2) $(address 3)" != "$was" ] || fail "they have not moved"

# The two now form a quorum without the third.
daemon_pid=$pid1
kill_daemon
wait_for tally -s "$work/n2/sock" set a 1
expect_status 0 tally -s "$work/n3/sock" get a
expect_out 1
for daemon_pid in "$pid2" "$pid3"; do
	stop_daemon
done

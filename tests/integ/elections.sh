#!/bin/sh
# SPDX-License-Identifier: Apache-2.0
# The end of the leader's process starts an election at once, and a flapping
# link starts none. The election timeout is too long to play any part.
set -eu
. "${top_srcdir:?}/tests/lib/sh/common.sh"
use_socket # membership and replication
require jq curl python3
. "$top_srcdir/tests/lib/sh/cluster.sh"
export TALLY_RAFT_ELECTION_TIMEOUT_MS=60000

# Nodes 1 and 3 are reached through the addresses 4 and 5.
link_up() {
	python3 "$top_srcdir/tests/lib/proxy.py" "$(peer 4)" "$(peer 1)" "$(peer 5)" "$(peer 3)" &
	proxy=$!
	daemon_pids="$daemon_pids $proxy"
}

# Reset the connections, and refuse new ones.
link_down() {
	kill -KILL "$proxy"
	wait "$proxy" 2>/dev/null || :
	forget "$proxy"
}

term() {
	on "$1" --json status | jq .term
}

suspicions() {
	[ "$(grep -c 'the leader refuses connections' "$work/n3/log")" -ge "$1" ]
}

link_up
launch 1 --advertise "$(peer 4)"
wait_for readyz_is 1 200
launch 2 --name n2 --join "$(peer 4)"
launch 3 --join "$(peer 4)" --advertise "$(peer 5)"
wait_for_three_voters

echo "node 3 suspects the leader, but node 2 still hears from it"
before=$(term 1)
for round in 1 2 3; do
	link_down
	wait_for suspicions $round
	link_up
	wait_for on 3 set k $round
	wait_for_three_voters
done
[ "$(term 1) $(term 2) $(term 3)" = "$before $before $before" ] ||
	fail "a flapping link caused an election"

echo "the leader is killed"
wait_for on 1 leader transfer n2
wait_for on 3 set k 3
wait_for_three_voters
crash 2
expect_status 0 on 1 --timeout 30 bump count
expect_out 1
expect_status 0 on 3 get k
expect_out 3

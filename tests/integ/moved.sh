#!/bin/sh
# SPDX-License-Identifier: Apache-2.0
# Two of three nodes restart on new ports at once and rediscover each other
# through the third.
set -eu
. "${top_srcdir:?}/tests/lib/sh/common.sh"
. "$top_srcdir/tests/lib/sh/cluster.sh"
use_socket # membership and replication
require jq

export TALLY_RAFT_ELECTION_TIMEOUT_MS=300 TALLY_RAFT_HEARTBEAT_MS=50

# address N: print the node's current peer address.
address() {
	sed -n 's/.*peer link listening address=//p' "$work/n$1/log" | tail -n 1
}

start_on_any_port() { # N [OPTION...]
	node=$1
	shift
	start_daemon "$work/n$node" --listen-peer 127.0.0.1:0 --secret-file "$work/secret" "$@"
}

start_on_any_port 1
first=$(address 1)
for n in 2 3; do
	start_on_any_port "$n" --join "$first"
	wait_for grep -q 'joined the cluster' "$work/n$n/log"
done
wait_for_three_voters
crash 2 3
was="$(address 2) $(address 3)"
for n in 2 3; do
	start_on_any_port "$n"
done
wait_for_three_voters
[ "$(address 2) $(address 3)" != "$was" ] || fail "they have not moved"

# The two now form a quorum without the third.
crash 1
wait_for on 2 set a 1
prints 1 on 3 get a
stop_node 2 3

#!/bin/sh
# SPDX-License-Identifier: Apache-2.0
# Validate the checker: local reads from a partitioned node must be found
# non-linearizable while meeting their own guarantees. The same run with
# linearizable reads must pass.
set -eu
. "${top_srcdir:?}/tests/lib/sh/netns.sh"
cluster_require

# is_stale N: succeed if N lags well behind the leader.
is_stale() {
	there=$(at "$leader" status_of .visible_revision) &&
		here=$(at "$1" status_of .visible_revision) &&
		[ "$there" -gt $((here + 100)) ]
}

# Run clients with one follower partitioned until its data is stale.
rounds() {
	for n in 1 2 3; do
		wait_leader
		[ "$n" -ne "$leader" ] || continue
		net_isolate "$n"
		wait_for is_stale "$n"
		net_heal
		wait_for are_healthy 1 2 3
	done
}

cluster_begin 3
cluster_start 1 2 3
clients_begin local -l -c 9 -u 500 -d 500 -- 1 2 3
rounds
clients_end
status=0
is_linearizable local >"$work/said" || status=$?
cat "$work/said"
[ "$status" -eq 1 ] || fail "stale reads were not found"
grep -q 'NOT LINEARIZABLE' "$work/said" || fail "no counterexample was printed"
grep -q 'client.*get' "$work/said" || fail "the counterexample contains no read"

clients_begin strict -c 9 -u 500 -d 500 -- 1 2 3
rounds
clients_end
is_linearizable strict || fail "not linearizable"
verify_acknowledged 1 2 3

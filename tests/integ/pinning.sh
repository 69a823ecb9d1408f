#!/bin/sh
# SPDX-License-Identifier: Apache-2.0
# Clients never mix clusters, and they detect a rollback of a node's data.
set -eu
# shellcheck source=tests/lib/sh/common.sh
. "${top_srcdir:?}/tests/lib/sh/common.sh"
require jq curl
# shellcheck source=tests/lib/sh/cluster.sh
. "$top_srcdir/tests/lib/sh/cluster.sh"

# start N [OPTION...]
start() {
	launch "$@"
	wait_for readyz_is "$1" 200
}

# watch SOURCES: follow all keys in the background, as one long-lived client.
watch() {
	tally -s "$1" watch >"$work/watched" 2>"$work/watch.err" &
	watcher=$!
	daemon_pids="$daemon_pids $watcher"
}

# Write key $2 on node $1 and check whether the watcher has reported it.
is_watched() {
	on "$1" set "$2" 1 && grep -q "$2" "$work/watched"
}

expect_rollback() {
	wait_for grep -q 'rolled back or replaced' "$work/watch.err"
	! wait "$watcher" || fail "the watch succeeded after a rollback"
	forget "$watcher"
}

test_restart_is_not_a_rollback() {
	start 1
	watch "$work/n1/sock"
	wait_for is_watched 1 before
	crash 1
	cp -a "$work/n1/data" "$work/older"
	start 1
	wait_for is_watched 1 after
}

test_older_copy_is_a_rollback() {
	crash 1
	rm -r "$work/n1/data"
	mv "$work/older" "$work/n1/data"
	start 1
	expect_rollback
}

test_new_cluster_is_a_rollback() {
	watch "$work/n1/sock"
	wait_for is_watched 1 again
	wipe 1
	start 1
	expect_rollback
}

test_other_cluster_refuses_the_request() {
	start 2
	cluster=$(on 2 --json status | jq -r .cluster_id)
	curl -s --unix-socket "$work/n1/sock" -H "X-Tally-Cluster: $cluster" \
		-d '{"key":"mixed","value":"1"}' http://tally/db/api/v1/set >"$work/out"
	grep -q 'different cluster' "$work/out" || fail "$(cat "$work/out")"
	expect_status 1 on 1 get mixed
}

# Node 1 is alone, like a first node that has lost its data and its secret.
test_new_client_prefers_the_larger_cluster() {
	start 3 --join "$(peer 2)"
	on 2 set owner first
	expect_status 1 tally -s "$all_sockets" setnx owner second
	expect_status 1 on 1 get owner
}

refusals() {
	curl -sf --unix-socket "$work/n1/sock" http://tally/metrics |
		awk '/^tally_http.*5xx/ { print $2 }'
}

has_refused_more_than() {
	[ "$(refusals)" -gt "$1" ]
}

test_failover_stays_in_the_cluster() {
	watch "$work/n2/sock,$work/n1/sock,$work/n3/sock"
	wait_for is_watched 2 pinned
	before=$(refusals)
	crash 2 3
	wait_for has_refused_more_than "$before"
	on 1 set foreign 1
	launch 2
	launch 3
	wait_for is_watched 3 resumed
	! grep foreign "$work/watched" || fail "the watch mixed two clusters"
}

# Such a stream would not identify the process, and would hide a later rollback.
test_stream_waits_until_the_node_has_caught_up() {
	wait_for holds 2 '[.members[] | .role == "voter"] == [true, true]'
	id=$(on 2 --json status | jq -r .node_id)
	crash 2 3
	launch 2
	wait_for on 2 --timeout 1 --local get owner
	code=$(curl -s -m 20 -o "$work/out" -w '%{http_code}' --unix-socket "$work/n2/sock" \
		-H "X-Tally-Seen: $id.0 1" 'http://tally/db/api/v1/watch?consistency=local') || :
	[ "$code" = 503 ] || fail "the watch got status $code"
	grep -q 'not caught up' "$work/out" || fail "$(cat "$work/out")"
}

test_restart_is_not_a_rollback
test_older_copy_is_a_rollback
test_new_cluster_is_a_rollback
test_other_cluster_refuses_the_request
test_new_client_prefers_the_larger_cluster
test_failover_stays_in_the_cluster
test_stream_waits_until_the_node_has_caught_up

#!/bin/sh
# SPDX-License-Identifier: Apache-2.0
# Clients never mix clusters, and they detect a rollback of a node's data.
set -eu
. "${top_srcdir:?}/tests/lib/sh/common.sh"
use_socket # backups and recovery
require jq curl
. "$top_srcdir/tests/lib/sh/cluster.sh"

# watch SOURCES: follow all keys in the background, as one long-lived client.
watch() {
	: >"$work/watched"
	tally -s "$1" watch >"$work/watched" 2>"$work/watch.err" &
	watcher=$!
	track "$watcher"
}

# Write key $2 on node $1 and check whether the watcher has reported it.
is_watched() {
	on "$1" set "$2" 1 && grep -q "$2" "$work/watched"
}

expect_rollback() {
	wait_for grep -q 'rolled back or replaced' "$work/watch.err"
	! reap "$watcher" || fail "the watch succeeded after a rollback"
}

test_an_older_copy_is_a_rollback_but_a_restart_is_not() {
	start_node 1
	watch "$work/n1/sock"
	wait_for is_watched 1 before
	crash 1
	cp -a "$work/n1/data" "$work/older"
	start_node 1
	wait_for is_watched 1 after

	crash 1
	rm -r "$work/n1/data"
	mv "$work/older" "$work/n1/data"
	start_node 1
	expect_rollback
}

test_new_cluster_is_a_rollback() {
	start_node 1
	watch "$work/n1/sock"
	wait_for is_watched 1 again
	wipe 1
	start_node 1
	expect_rollback
}

test_other_cluster_refuses_the_request() {
	start_node 1
	start_node 2
	cluster=$(on 2 --json status | jq -r .cluster_id)
	at 1 request set -H "X-Tally-Cluster: $cluster" -d '{"key":"mixed","value":"1"}'
	expect_match 'different cluster'
	expect_status 1 on 1 get mixed
}

# Node 1 is alone, like a first node that has lost its data and its secret.
start_two_clusters() {
	start_node 1
	start_node 2
	start_node 3 --join "$(peer 2)"
	wait_for has_voters 2 2
	wait_for grep -q '"joined":true' "$work/n3/data/peers"
	on 2 set owner first
}

test_new_client_prefers_the_larger_cluster() {
	start_two_clusters
	expect_status 1 tally -s "$all_sockets" setnx owner second
	expect_status 1 on 1 get owner
}

refusals() {
	at 1 http /metrics | awk '/^tally_http.*5xx/ { print $2 }'
}

has_refused_more_than() {
	[ "$(refusals)" -gt "$1" ]
}

test_failover_stays_in_the_cluster() {
	start_two_clusters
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
	start_two_clusters
	wait_for has_committed 2
	id=$(on 2 --json status | jq -r .node_id)
	crash 2 3
	launch 2
	wait_for on 2 --timeout 1 --local get owner
	at 2 expect_http 503 'watch?consistency=local' -H "X-Tally-Seen: $id.0 1" -m 20
	expect_match 'not caught up'
}

run_tests "$@"

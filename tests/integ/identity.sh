#!/bin/sh
# SPDX-License-Identifier: Apache-2.0
# Cluster formation, names, wiped nodes, clones and standbys.
set -eu
. "${top_srcdir:?}/tests/lib/sh/common.sh"
use_socket # membership and replication
require jq curl
. "$top_srcdir/tests/lib/sh/cluster.sh"

# Node 1 has the lowest address, so it is the one that may bootstrap.
peers=$(echo "$peers" | xargs -n 1 | sort | xargs)
list=$(peer 2),$(peer 1),$(peer 3)

launch_listed() {
	launch "$1" --name "n$1" --bootstrap-expect 3 --join "$list"
}

form_cluster() {
	for n in 1 2 3; do launch_listed $n; done
	wait_until_formed
	on 3 set owner first
}

expect_data() {
	prints first on "$1" get owner
}

# refuses_to_start STATUS PATTERN OPTION...: node 5 exits with this message.
refuses_to_start() {
	code=$1 pattern=$2
	shift 2
	refused "$code" "$pattern" timeout 60 tallyd -D "$work/x" -s "$work/x.sock" \
		--listen-peer "$(peer 5)" --secret-file "$work/secret" "$@"
	rm -rf "$work/x"
}

test_bad_options() {
	refuses_to_start 2 'exactly that many' --bootstrap-expect 2 --join "$list"
	refuses_to_start 2 'distinct' --bootstrap-expect 2 --join a:1,a:1
	refuses_to_start 2 'must not be a number' --name 12
	refuses_to_start 2 'voter or standby' --role leader
	refuses_to_start 2 'requires join' --role standby
}

test_one_cluster_forms_and_its_names_are_unique() {
	keep_leader
	launch_listed 3
	launch_listed 1
	logged 1 'waiting to join'
	readyz_is 1 503 || fail "ready before all nodes started"
	launch_listed 2
	wait_for_three_voters
	[ "$(cat "$work"/n?/log | grep -c bootstrapped)" = 1 ] ||
		fail "not exactly one bootstrap"
	# An overloaded machine can cause these two alarms.
	! grep -E ' (WARNING|ERROR|CRITICAL) ' "$work"/n?/log | grep -vE 'lagging|disk_stalled|slow_query' ||
		fail "a healthy start logged a warning"
	refuses_to_start 1 'is running and has the same name' --name n2 --join "$list"
}

test_clone_is_refused() {
	form_cluster
	crash 3
	cp -a "$work/n3/data" "$work/x"
	launch_listed 3
	wait_for_three_voters
	# If systemd restarted it, it would replace node 3 when that one restarts.
	refuses_to_start 2 'this is a clone'
	grep -q '^RestartPreventExitStatus=.*2' "$top_srcdir/contrib/systemd/tallyd.service.in"
	on 1 set after clone
	expect_status 0 on 3 get after
}

test_wiped_first_node_does_not_bootstrap() {
	form_cluster
	crash 2 3
	wipe 1
	launch_listed 1
	logged 1 'waiting to join'
	launch_listed 2
	launch_listed 3
	wait_for_three_voters
	! grep bootstrapped "$work/n1/log" || fail "a second cluster"
	expect_data 1
}

test_lost_log_changes_the_id() {
	require_full
	form_cluster
	old=$(jq .node_id "$work/n2/data/node.json")
	crash 2
	rm -r "$work/n2/data/raft" "$work/n2/data/state"
	launch 2 --name n2
	wait_for_three_voters
	holds 2 "all(.members[]; .id != $old)" || fail "the old id is a member"
	expect_data 2
}

test_standby_stays_standby() {
	form_cluster
	launch 4 --name replica --role standby --join "$list"
	logged 4 'joined the cluster'
	crash 4
	launch 4 --name replica --role standby --join "$list"
	wait_for readyz_is 4 200
	expect_data 4
	holds 4 '.members[3].role == "standby"' || fail "$(on 4 member list)"
	crash 4
	on 1 member remove "$(node_id 4)"
}

# Node 1 bootstraps by mistake, because the others cannot contact it.
bootstrap_by_mistake() {
	crash 2 3
	wipe 1
	launch 1 --name n1
	wait_for readyz_is 1 200
}

test_superseded_node_stops_serving() {
	form_cluster
	bootstrap_by_mistake
	on 1 set owner second
	launch_listed 2
	launch_listed 3
	logged 1 'alarm=superseded'
	wipe 1
	launch 1 --name n1
	wait_for_three_voters
	expect_data 1
}

# restore_to N...: replace the data of those nodes by a backup of the running cluster.
restore_to() {
	on 1 backup download "$(on 1 backup create)" "$work/backup"
	on 1 set owner later
	crash 1 2 3
	for n; do
		rm -r "$work/n$n/data"
		tally restore --from "$work/backup" -D "$work/n$n/data"
	done
}

# etcd is restored on every node. Here that must not give several clusters.
test_restored_node_serves_once_a_majority_has_joined() {
	form_cluster
	restore_to 2 3
	rm -r "$work/n1/data"
	for n in 2 3; do launch_listed $n; done
	for n in 2 3; do
		logged $n 'bootstrapped'
		refused 3 'waiting for a majority' on $n --timeout 1 set owner "node $n"
		readyz_is $n 503 || fail "node $n serves alone"
	done
	wipe 3
	launch_listed 1
	launch_listed 3
	wait_for_three_voters
	expect_data 1
}

test_restored_node_yields_to_the_running_cluster() {
	form_cluster
	restore_to 1
	for n in 1 2 3; do launch_listed $n; done
	logged 1 'alarm=superseded'
	readyz_is 1 503 || fail "two clusters serve"
	wait_for prints later on 2 get owner
}

test_wiped_majority_does_not_bootstrap() {
	require_full
	form_cluster
	wipe 1
	wipe 2
	launch_listed 1
	launch_listed 2
	logged 1 'no leader'
	! grep bootstrapped "$work"/n[12]/log || fail "a second cluster"
}

run_tests "$@"

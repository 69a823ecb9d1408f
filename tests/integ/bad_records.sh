#!/bin/sh
# SPDX-License-Identifier: Apache-2.0
# Members of a cluster repair single records without restarting. See
# tests/fs/bad_records.sh for a single node.
set -eu
. "${top_srcdir:?}/tests/lib/sh/common.sh"
require python3 jq curl
. "$top_srcdir/tests/lib/sh/cluster.sh"
export TALLY_RAFT_ELECTION_TIMEOUT_MS=500 TALLY_RAFT_HEARTBEAT_MS=50
export TALLY_MIN_FREE_BYTES=0 TALLY_STORE_SCRUB=0

# put KEY [NODE...]: store KEY=1, and wait until the nodes have committed it.
put() {
	key=$1
	shift
	[ $# -gt 0 ] || set -- 1 2 3
	wait_for on "$1" set "$key" "$key=1"
	for n; do
		wait_for on "$n" get "$key"
		wait_for on "$n" scrub # an open transaction would undo a flip
	done
}

# is_being_repaired N PATH [CURL_OPTION...]
is_being_repaired() {
	n=$1
	shift
	at "$n" http "$@" | grep -q 'is being repaired'
}

# The scrub recomputes the state hash, which the members compare.
expect_intact() {
	for n; do
		wait_for at "$n" metric_is tally_store_corrupt_records 0
		expect_status 0 on "$n" scrub
	done
	wait_for holds "$1" '.alarms == []'
	! grep -e restarted -e 'different states' "$work"/n*/log ||
		fail "a node restarted or diverged"
}

test_different_records_on_all_nodes_heal_at_startup() {
	start_cluster
	for key in one two three; do
		put $key
	done
	crash 1 2 3
	flip one= "$(store_file 1)"
	flip two= "$(store_file 2)" "$(store_file 1)"
	flip thre "$(store_file 3)" # key, value, inode index and change feed
	for n in 1 2 3; do
		launch $n
	done
	logged 1 "repaired a corrupt record.*key 'one'"
	logged 2 "repaired a corrupt record.*key 'two'"
	logged 3 'cleared alarm=corrupt'
	wait_for at 1 metric_is tally_store_repaired_records_total 2
	wait_for_three_voters
	for n in 1 2 3; do
		for key in one two three; do
			prints $key=1 on $n get $key
		done
	done
	expect_intact 1 2 3
}

test_readers_get_the_repaired_record() {
	start_cluster
	for reader in 'get read' scrub 'backup new' compact; do
		put read
		flip read= "$(store_file 2)"
		# shellcheck disable=SC2086 # a command and its argument
		expect_status 0 on 2 $reader
		prints read=1 on 2 get read
	done
	expect_intact 2
}

# Node 3 applies the write, and so no longer has the version that the others
# need.
test_write_to_a_record_that_two_nodes_lack() {
	start_cluster
	put pair
	flip pair= "$(store_file 1)" "$(store_file 2)"
	wait_for on 3 append pair + --id pair
	for n in 1 2 3; do
		prints pair=1+ on $n get pair
	done
	expect_intact 1 2 3
}

test_one_write_to_different_records_on_all_nodes() {
	start_cluster
	for n in 1 2 3; do
		put t$n
	done
	for n in 1 2 3; do
		flip t$n= "$(store_file $n)"
	done
	expect_status 0 on 1 txn '{"then": [{"op": "get", "key": "t1"},
		{"op": "delete", "key": "t2"}, {"op": "delete", "key": "t3"}]}'
	grep -q t1=1 "$work/out" || fail "the transaction did not read t1"
	expect_intact 1 2 3
}

test_record_lost_on_all_nodes_is_cured() {
	start_cluster
	put one
	put lost
	put gone
	for n in 1 2 3; do
		flip '(lost|gone)=' "$(store_file $n)"
	done
	expect_status 1 on 2 append lost + # no node has noticed yet
	expect_err 'no node has an intact copy'
	refused 1 'overwrite or delete' on 3 get lost
	prints one=1 on 1 get one
	wait_for holds 1 'any(.alarm_details[]; .message | test("key .(lost|gone)."))'
	on 1 set lost again
	on 2 delete gone
	for n in 1 2 3; do
		prints again on $n get lost
	done
	expect_intact 1 2 3
}

test_last_copy_on_a_stopped_node_is_awaited() {
	start_cluster
	put last
	crash 3
	put other 1 2 # waits for a leader
	flip last= "$(store_file 1)" "$(store_file 2)"
	for n in 1 2; do
		wait_for is_being_repaired $n 'get?key=last'
	done
	wait_for is_being_repaired 1 delete --json '{"key": "last"}'
	on 1 set other again
	launch 3
	logged 1 "repaired a corrupt record.*key 'last'"
	wait_for_three_voters
	prints last=1 on 2 get last
	expect_intact 1 2 3
}

test_removal_of_the_stopped_node_frees_a_write() {
	start_cluster
	put stuck
	id=$(node_id 3)
	crash 3
	put other 1 2 # waits for a leader
	flip stuck= "$(store_file 1)" "$(store_file 2)"
	on 1 --timeout 60 delete stuck &
	wait_for holds 2 "any(.alarm_details[]; .message | test(\"wait for node $id\"))"
	wait_for on 1 member remove --force "$id"
	wait $!
	expect_intact 1 2
}

test_snapshot_finds_a_bad_record() {
	start_cluster
	for n in 1 2 3; do
		put only$n
	done
	for n in 1 2 3; do
		flip only$n= "$(store_file $n)"
	done
	start_node 4 --join "$(peer 1)" --role standby
	for n in 1 2 3; do
		prints only$n=1 on 4 get only$n
	done
}

test_sole_voter_uses_its_standby() {
	launch 1
	put first 1
	flip first= "$(store_file 1)"
	launch 2 --join "$(peer 1)" --role standby
	logged 1 "key 'first'.*overwrite or delete"
	on 1 set first again # a member without state does not prevent this
	wait_for readyz_is 2 200
	prints again on 2 get first
	put second 1 2
	flip second= "$(store_file 1)"
	wait_for on 1 append second + --id second
	prints second=1+ on 1 get second
	prints second=1+ on 2 get second
	expect_intact 1 2
}

run_tests "$@"

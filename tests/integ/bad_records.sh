#!/bin/sh
# SPDX-License-Identifier: Apache-2.0
# Members of a cluster repair single records without restarting. See
# tests/fs/bad_records.sh for a single node.
set -eu
# shellcheck source=tests/lib/sh/common.sh
. "${top_srcdir:?}/tests/lib/sh/common.sh"
require python3 jq curl
# shellcheck source=tests/lib/sh/cluster.sh
. "$top_srcdir/tests/lib/sh/cluster.sh"
export TALLY_RAFT_ELECTION_TIMEOUT_MS=500 TALLY_RAFT_HEARTBEAT_MS=50
export TALLY_MIN_FREE_BYTES=0 TALLY_STORE_SCRUB=0

store() {
	echo "$work/n$1/data/state/data.mdb"
}

expect_value() {
	expect_status 0 on "$1" get "$2"
	expect_out "$3"
}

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

metric_is() {
	curl -s --unix-socket "$work/n$1/sock" http://tally/metrics |
		grep -qx "$2"
}

# is_being_repaired N PATH [CURL_OPTION...]
is_being_repaired() {
	sock=$work/n$1/sock url=http://tally/db/api/v1/$2
	shift 2
	curl -s --unix-socket "$sock" "$@" "$url" | grep -q 'is being repaired'
}

# The scrub recomputes the state hash, which the members compare.
expect_intact() {
	for n; do
		wait_for metric_is "$n" 'tally_store_corrupt_records 0'
		expect_status 0 on "$n" scrub
	done
	wait_for holds "$1" '.alarms == []'
	! grep -e restarted -e 'different states' "$work"/n*/log ||
		fail "a node restarted or diverged"
}

test_different_records_on_all_nodes_heal_at_startup() {
	for key in one two three; do
		put $key
	done
	crash 1 2 3
	flip one= "$(store 1)"
	flip two= "$(store 2)" "$(store 1)"
	flip thre "$(store 3)" # key, value, inode index and change feed
	for n in 1 2 3; do
		launch $n
	done
	logged 1 "repaired a corrupt record.*key 'one'"
	logged 2 "repaired a corrupt record.*key 'two'"
	logged 3 'cleared alarm=corrupt'
	wait_for metric_is 1 'tally_store_repaired_records_total 2'
	wait_for_three_voters
	for n in 1 2 3; do
		for key in one two three; do
			expect_value $n $key $key=1
		done
	done
	expect_intact 1 2 3
}

test_readers_get_the_repaired_record() {
	for reader in 'get read' scrub 'backup new' compact; do
		put read
		flip read= "$(store 2)"
		# shellcheck disable=SC2086 # a command and its argument
		expect_status 0 on 2 $reader
		expect_value 2 read read=1
	done
	expect_intact 2
}

# Node 3 applies the write, and so no longer has the version that the others
# need.
test_write_to_a_record_that_two_nodes_lack() {
	put pair
	flip pair= "$(store 1)" "$(store 2)"
	wait_for on 3 append pair + --id pair
	for n in 1 2 3; do
		expect_value $n pair pair=1+
	done
	expect_intact 1 2 3
}

test_one_write_to_different_records_on_all_nodes() {
	for n in 1 2 3; do
		put t$n
	done
	for n in 1 2 3; do
		flip t$n= "$(store $n)"
	done
	expect_status 0 on 1 txn '{"then": [{"op": "get", "key": "t1"},
		{"op": "delete", "key": "t2"}, {"op": "delete", "key": "t3"}]}'
	grep -q t1=1 "$work/out" || fail "the transaction did not read t1"
	expect_intact 1 2 3
}

test_record_lost_on_all_nodes_is_cured() {
	put lost
	put gone
	for n in 1 2 3; do
		flip '(lost|gone)=' "$(store $n)"
	done
	expect_status 1 on 2 append lost + # no node has noticed yet
	expect_err 'no node has an intact copy'
	expect_status 1 on 3 get lost
	expect_err 'overwrite or delete'
	expect_value 1 one one=1
	wait_for holds 1 'any(.alarm_details[]; .message | test("key .(lost|gone)."))'
	on 1 set lost again
	on 2 delete gone
	for n in 1 2 3; do
		expect_value $n lost again
	done
	expect_intact 1 2 3
}

test_last_copy_on_a_stopped_node_is_awaited() {
	put last
	crash 3
	put other 1 2 # waits for a leader
	flip last= "$(store 1)" "$(store 2)"
	for n in 1 2; do
		wait_for is_being_repaired $n 'get?key=last'
	done
	wait_for is_being_repaired 1 delete --json '{"key": "last"}'
	on 1 set other again
	launch 3
	logged 1 "repaired a corrupt record.*key 'last'"
	wait_for_three_voters
	expect_value 2 last last=1
	expect_intact 1 2 3
}

test_removal_of_the_stopped_node_frees_a_write() {
	put stuck
	id=$(jq -r .node_id "$work/n3/data/node.json")
	crash 3
	put other 1 2 # waits for a leader
	flip stuck= "$(store 1)" "$(store 2)"
	on 1 --timeout 60 delete stuck &
	wait_for holds 2 "any(.alarm_details[]; .message | test(\"wait for node $id\"))"
	wait_for on 1 member remove --force "$id"
	wait $!
	expect_intact 1 2
}

test_snapshot_finds_a_bad_record() {
	for n in 1 2; do
		put only$n 1 2
	done
	for n in 1 2; do
		flip only$n= "$(store $n)"
	done
	launch 4 --join "$(peer 1)" --role standby
	wait_for readyz_is 4 200
	expect_value 4 only1 only1=1
	expect_value 4 only2 only2=1
	crash 1 2 4
	rm -r "$work"/n?
}

test_sole_voter_uses_its_standby() {
	launch 1
	put first 1
	flip first= "$(store 1)"
	launch 2 --join "$(peer 1)" --role standby
	logged 1 "key 'first'.*overwrite or delete"
	on 1 set first again # a member without state does not prevent this
	wait_for readyz_is 2 200
	expect_value 2 first again
	put second 1 2
	flip second= "$(store 1)"
	wait_for on 1 append second + --id second
	expect_value 1 second second=1+
	expect_value 2 second second=1+
	expect_intact 1 2
}

launch 1
wait_for readyz_is 1 200
launch 2 --join "$(peer 1)"
launch 3 --join "$(peer 1)"
wait_for_three_voters
test_different_records_on_all_nodes_heal_at_startup
test_readers_get_the_repaired_record
test_write_to_a_record_that_two_nodes_lack
test_one_write_to_different_records_on_all_nodes
test_record_lost_on_all_nodes_is_cured
test_last_copy_on_a_stopped_node_is_awaited
test_removal_of_the_stopped_node_frees_a_write
test_snapshot_finds_a_bad_record
test_sole_voter_uses_its_standby

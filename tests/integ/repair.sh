#!/bin/sh
# SPDX-License-Identifier: Apache-2.0
# Repair scenarios that involve several nodes or files. Faults in a single file
# are covered by tests/fault/test_corruption.py.
set -eu
. "${top_srcdir:?}/tests/lib/sh/common.sh"
use_socket # backups and recovery
require python3 jq curl
. "$top_srcdir/tests/lib/sh/cluster.sh"
export TALLY_RAFT_ELECTION_TIMEOUT_MS=500 TALLY_RAFT_HEARTBEAT_MS=50
export TALLY_MIN_FREE_BYTES=0 TALLY_STORE_SCRUB=0

# expect_refusal N PATTERN [REMEDY]: the node exits, and names the remedy.
expect_refusal() {
	expect_exit "$1" "$2.*${3-tally recover}"
}

# No majority is needed, and nothing is moved while no snapshot is available.
test_stores_are_replaced_by_the_only_good_one() {
	start_cluster
	old=$(node_id 1)
	wait_for on 1 set account balance=1000
	for n in 1 2 3; do
		serves $n account balance=1000
		wait_for has_committed $n
	done
	crash 1 2 3
	flip balance= "$work/n1/data/state/data.mdb"
	truncate -s 10000 "$work/n2/data/state/data.mdb"
	launch 1
	launch 2
	wait_for readyz_is 1 503
	logged 1 alarm=corrupt
	grep -qa balance=9000 "$work/n1/data/state/data.mdb" ||
		fail "the store was moved before it could be replaced"
	launch 3
	wait_for_three_voters
	serves 1 account balance=1000
	serves 2 account balance=1000
	[ "$(node_id 1)" = "$old" ] || fail "an intact log was discarded"
	grep -qa balance=9000 "$work/n1/data/corrupt/state/data.mdb"
	wait_for holds 3 "any(.alarms[]; . == \"repaired:$old\")"
	rm -r "$work/n1/data/corrupt"
	wait_for holds 3 "all(.alarms[]; . != \"repaired:$old\")"
}

# The flipped entry is the last one, which looks like an interrupted write.
test_lost_entry_does_not_vote() {
	start_cluster
	old=$(node_id 2)
	crash 3
	wait_for on 1 set last marker=1
	crash 2 1
	flip marker= "$work"/n2/data/raft/open-*
	launch 2
	launch 3
	logged 2 'alarm=corrupt.*were lost'
	logged 2 'waiting to join'
	crash 2 # an interrupted repair resumes
	launch 2
	launch 1
	wait_for_three_voters
	serves 2 last marker=1
	serves 3 last marker=1
	[ "$(node_id 2)" != "$old" ] || fail "the node kept its id"
}

# Succeed if node 3 was rolled back without a change of leader and was repaired.
roll_back_follower() {
	on 1 leader transfer "$(node_id 1)" || :
	holds 1 ".leader == \"$(node_id 1)\"" || return 1
	old=$(node_id 3)
	crash 3
	rm -rf "$work/older"
	cp -a "$work/n3/data" "$work/older"
	launch 3
	wait_for on 3 set rolled back
	serves 3 rolled back
	wait_for holds 1 'all(.members[]; .lag_entries == 0)'
	crash 3
	rm -r "$work/n3/data"
	mv "$work/older" "$work/n3/data"
	launch 3
	wait_for_three_voters
	serves 3 rolled back
	[ "$(node_id 3)" != "$old" ]
}

test_rolled_back_follower_rejoins() {
	start_cluster
	wait_for roll_back_follower
	logged 3 'alarm=repaired.*rolled back'
}

test_scrub_finds_unread_corruption() {
	start_cluster
	wait_for on 1 set account balance=1000
	serves 2 account balance=1000
	wait_for has_committed 2
	crash 2
	TALLY_STORE_SCRUB=1 launch 2
	wait_for_three_voters
	flip balance= "$work/n2/data/state/data.mdb"
	logged 2 'alarm=repaired.*checksum mismatch'
	serves 2 account balance=1000
}

test_mixed_majority_refuses_to_start() {
	start_cluster
	wait_for on 1 bump count 1
	for n in 1 2 3; do
		serves $n count 1
	done
	crash 1 2 3
	tar -C "$work" -Scf "$work/all.tar" n1/data n2/data n3/data
	for n in 1 2 3; do
		launch $n
	done
	wait_for_three_voters
	crash 1 2 3
	tar -C "$work" -xf "$work/all.tar"
	for n in 1 2 3; do
		launch $n
	done
	expect_exit 1 'different points in time.*tally recover' 3
	[ -s "$work/n1/data/state/data.mdb" ] || fail "the store was moved"
}

# The segment has no command, and no later term follows that would expose it.
test_reappearing_barrier_is_detected() {
	start_node 5
	crash 5
	cp "$work/n5/data/raft/open-1" "$work/n5/data/raft/open-9"
	launch 5
	expect_exit 5 'different points in time.*tally recover' 3
}

test_entries_before_a_torn_write_are_retained() {
	start_node 4
	on 4 set only marker=1
	crash 4
	segment=$(grep -la marker=1 "$work"/n4/data/raft/open-*)
	flip_at $(($(wc -c <"$segment") - 1)) "$segment"
	launch 4
	serves 4 only marker=1
	grep -qa marker=1 "$work"/n4/data/raft/0* || fail "the log lost an entry"
}

test_single_node_stops_at_an_unreadable_page() {
	launch 4
	wait_for on 4 set good value
	serves 4 good value
	rm "$(store_file 4)"
	logged 4 'wrote it again'
	serves 4 good value
	truncate -s 8192 "$(store_file 4)" # the next access raises SIGBUS
	expect_exit 4 'data.mdb is corrupt.*tally recover' 3
}

test_deleted_store_outlives_a_failed_rewrite() {
	launch 4
	wait_for on 4 set only copy
	serves 4 only copy
	touch "$work/n4/data/state/compact" # blocks the rewrite
	rm "$work/n4/data/state/data.mdb"
	logged 4 alarm=store_deleted
	serves 4 only copy
	rm "$work/n4/data/state/compact"
	logged 4 'cleared alarm=store_deleted'
	crash 4
	launch 4
	serves 4 only copy
}

test_single_node_does_not_restart_empty() {
	start_node 4
	on 4 set only copy
	wait_for has_committed 4
	crash 4
	rm -r "$work/n4/data/state" "$work/n4/data/raft"
	launch 4
	expect_refusal 4 'lost its store and its log' 'restore a backup'
}

# Following the advice for a single node would create a second cluster.
test_member_is_not_told_to_recover() {
	start_cluster
	crash 3
	echo 'rolled back' >"$work/n3/data/INVALID"
	refused 1 'listen.peer' timeout 20 tallyd -D "$work/n3/data" -s "$work/n3/sock"
	rm "$work/n3/data/INVALID" || fail "the node forgot that its log is invalid"
	rm -r "$work/n3/data/raft"
	refused 1 'start this node with --listen-peer' tallyd -D "$work/n3/data" -s "$work/n3/sock"
	mv "$work/n3/data/peers" "$work/peers"
	launch 3
	expect_refusal 3 'still running, rejoin it'
	mv "$work/peers" "$work/n3/data/peers"
	launch 3
	wait_for_three_voters
}

# Node 3 gets a store with valid checksums, but from another history.
test_diverged_node_is_repaired() {
	start_node 1
	crash 1
	mkdir "$work/n5"
	cp -a "$work/n1/data" "$work/n5/data"
	for n in 1 5; do
		start_node $n
		on $n set history "of $n"
	done
	serves 5 history 'of 5'
	wait_for has_committed 5
	stop_node 5
	launch 2 --join "$(peer 1)"
	launch 3 --join "$(peer 1)"
	wait_for_three_voters
	on 1 set after join
	serves 3 after join
	crash 3
	cp "$work/n5/data/state/data.mdb" "$work/n3/data/state/data.mdb"
	launch 3
	logged 3 'alarm=repaired.*differs from that of the majority'
	wait_for_three_voters
	serves 3 history 'of 1'
	# Every node recomputed its hash before the verdict.
	at 2 metric_exceeds tally_store_scrubs_total 0 || fail "no rehash"
	! grep restarted "$work"/n[12]/log || fail "a healthy node restarted"
}

run_tests "$@"

#!/bin/sh
# SPDX-License-Identifier: Apache-2.0
# Operator's missteps after which an automatic step could discard the last copy
# of a write. tests/unit/daemon/safety enumerates the decisions; these scenarios
# check that the daemon gathers the facts for them and acts on them.
set -eu
. "${top_srcdir:?}/tests/lib/sh/common.sh"
use_socket # backups and recovery
require jq curl strace
. "$top_srcdir/tests/lib/sh/cluster.sh"
election_timeout_ms=500
export TALLY_RAFT_ELECTION_TIMEOUT_MS=$election_timeout_ms TALLY_RAFT_HEARTBEAT_MS=50
export TALLY_MIN_FREE_BYTES=0 TALLY_STORE_SCRUB=0

# save NAME N...: copy the data directories of stopped nodes.
save() {
	name=$1
	shift
	for saved; do
		cp -a "$work/n$saved/data" "$work/$name-$saved"
	done
}

# put_back NAME N...: return to those copies, with an empty log file.
put_back() {
	name=$1
	shift
	for saved; do
		rm -rf "$work/n$saved/data" "$work/n$saved/log"
		cp -a "$work/$name-$saved" "$work/n$saved/data"
	done
}

launch_all() {
	for launched; do
		launch "$launched"
	done
}

# Store the key `precious` on the disks of all nodes.
write_precious() {
	wait_for on 1 set precious marker=1
	for n in 1 2 3; do
		serves $n precious marker=1
		wait_for has_committed $n
	done
}

# Leave a stopped cluster with that key, and its copies `new`.
make_new_copies() {
	start_cluster
	write_precious
	crash 1 2 3
	save new 1 2 3
}

# Likewise, with the copies `old`, which lack the key.
make_copies() {
	start_cluster
	wait_for on 1 set first 1
	for n in 1 2 3; do
		serves $n first 1
	done
	crash 1 2 3
	save old 1 2 3
	launch_all 1 2 3
	write_precious
	crash 1 2 3
	save new 1 2 3
}

# Leave a running cluster whose secret is no longer the configured one.
start_rotated_cluster() {
	start_cluster
	write_precious
	chmod 400 "$work/secret"
	wait_for on 1 rotate-secret
	for n in 2 3; do
		wait_for cmp "$work/n1/data/secret" "$work/n$n/data/secret"
	done
}

# Nodes 2 and 3 return from older disks, and continue without node 1.
roll_back_majority() {
	put_back new 1
	put_back old 2 3
	launch_all 2 3
	wait_for readyz_is 2 200
}

# If the intact node won an election, the others would be held in its place.
launch_as_follower() {
	TALLY_RAFT_ELECTION_TIMEOUT_MS=60000
	launch "$1"
	TALLY_RAFT_ELECTION_TIMEOUT_MS=$election_timeout_ms
}

expect_held() {
	logged 1 'alarm=lost_writes'
	wait_for readyz_is 1 503
	expect_status 2 on 1 doctor
	expect_match 'tally recover'
	on 1 status | grep -q 'Next step: put back' || fail "$(on 1 status)"
	wait_for holds 2 'any(.alarms[]; startswith("lost_writes"))'
	expect_status 2 on 2 doctor
	wait_for on 2 set later 1
	logged 2 'alarm=lost_writes'
	at 2 expect_http 412 /admin/gc -X POST # the held writes may need any chunk
	[ ! -e "$work/n1/data/corrupt" ] || fail "the files were moved"
	[ "$(node_id 1)" = "$(jq -r .node_id "$work/new-1/node.json")" ]
}

# Recovery on the held node returns the write.
expect_recoverable() {
	crash 1 2 3
	tally recover -D "$work/n1/data" --yes --force >"$work/out"
	launch 1
	serves 1 precious marker=1
	expect_status 1 on 1 get later
	crash 1
}

test_node_is_held_by_a_majority_without_new_writes() {
	make_copies
	roll_back_majority
	launch_as_follower 1
	expect_held
	crash 1 2 3
	put_back new 2 3 # the verdict ends with its cause
	launch_all 1 2 3
	wait_for_three_voters
	serves 1 precious marker=1
}

# The leader has no log left that node 1 could compare with its own.
test_node_is_held_instead_of_taking_a_snapshot() {
	make_copies
	export TALLY_RAFT_SNAPSHOT_ENTRIES=64
	roll_back_majority
	for i in $(seq 10); do
		wait_for at 2 http "set?key=new/$i/[1-20]" -d '{"value":"x"}' --fail-early
	done
	launch_as_follower 1
	expect_held
	unset TALLY_RAFT_SNAPSHOT_ENTRIES
	expect_recoverable
}

# Node 1's own snapshot covers the entries that the leader contradicts.
test_node_with_a_snapshot_is_held() {
	make_copies
	put_back new 1 2
	export TALLY_RAFT_SNAPSHOT_ENTRIES=64
	launch_all 1 2
	until ls "$work"/n1/data/raft/snapshot-*.meta >/dev/null 2>&1; do
		wait_for on 1 set filler x
	done
	unset TALLY_RAFT_SNAPSHOT_ENTRIES
	crash 1 2
	put_back old 2 3
	for i in 1 2 3 4 5; do # reach a higher term than node 1
		[ $i = 1 ] || crash 2 3
		launch_all 2 3
		wait_for on 2 set "new/$i" x
	done
	launch_as_follower 1
	expect_held
	expect_recoverable
}

test_node_without_log_is_held_instead_of_rejoining() {
	make_copies
	roll_back_majority
	for i in $(seq 10); do
		wait_for on 2 set "new/$i" x
	done
	rm "$work"/n1/data/raft/*
	launch_as_follower 1
	expect_held
	grep -qa marker=1 "$work/n1/data/state/data.mdb"
}

# The others use the term of node 1 again, while it believes that it leads.
test_paused_leader_is_held() {
	make_new_copies
	put_back new 1 2 3
	launch_all 1 2 3
	wait_for on 1 leader transfer "$(node_id 1)"
	for i in $(seq 20); do
		wait_for on 1 set paused "$i"
	done
	wait_for holds 1 'all(.members[]; .lag_entries == 0)'
	term=$(on 1 --json cluster | jq .term)
	pause_process "$(pid_of 1)"
	crash 2 3
	put_back new 2 3
	launch_all 2 3
	wait_for on 2 set reused term
	until holds 2 ".term >= $term"; do
		on 2 leader transfer || :
	done
	serves 3 reused term
	kill -CONT "$(pid_of 1)"
	expect_held
}

# hide N DIRECTORY...: leave only the mount points.
hide() {
	hidden=$1
	shift
	for dir; do
		mv "$work/n$hidden/data/$dir" "$work/n$hidden/volume-$dir"
		mkdir -m 700 "$work/n$hidden/data/$dir"
	done
}

reveal() {
	hidden=$1
	shift
	for dir; do
		mv "$work/n$hidden/data/$dir" "$(mktemp -d "$work/point-XXXXXX")"
		mv "$work/n$hidden/volume-$dir" "$work/n$hidden/data/$dir"
	done
}

# Node 1 is down, so no majority can admit the others under new ids.
test_volumes_return_to_running_nodes() {
	make_new_copies
	put_back new 1 2 3
	hide 2 raft
	hide 3 raft state
	launch_all 2 3
	logged 2 'waiting to join'
	logged 3 'waiting to join'
	reveal 2 raft
	crash 3
	reveal 3 raft state
	launch 3
	serves 2 precious marker=1
	launch 1
	wait_for_three_voters
	for n in 2 3; do
		[ "$(node_id $n)" = "$(jq -r .node_id "$work/new-$n/node.json")" ] ||
			fail "node $n changed its id"
	done
}

test_small_files_are_rebuilt() {
	start_rotated_cluster
	old=$(node_id 3)
	crash 3
	for file in node.json peers keyring; do
		echo garbage >"$work/n3/data/$file"
	done
	launch 3
	wait_for_three_voters
	wait_for eval "! grep -q garbage '$work/n3/data/keyring'"
	wait_for grep -q '"joined":true' "$work/n3/data/peers"
	crash 3
	sed -i "s/$old/$((old ^ 1))/" "$work/n3/data/node.json"
	launch 3
	wait_for on 3 set rebuilt 1
	[ "$(node_id 3)" = "$old" ] || fail "the node changed its id"
}

test_sign_with_another_secret_prevents_a_bootstrap() {
	start_rotated_cluster
	wipe 1
	launch 1
	logged 1 'a member at .* has another secret'
	wait_for grep -q cluster_seen "$work/n1/data/peers"
	crash 1 2 3
	launch 1
	logged 1 'belong to a cluster'
	readyz_is 1 503 || fail "a second cluster"
	crash 1
	install -m 400 "$work/n2/data/secret" "$work/secret"
	launch_all 1 2 3
	wait_for_three_voters
	serves 1 precious marker=1
}

test_sign_does_not_stop_a_running_node() {
	start_rotated_cluster
	crash 1 2 3
	rm -r "$work/n1/data"
	launch 1
	wait_for readyz_is 1 200
	launch 2
	logged 1 alarm=other_cluster
	on 1 set still serving
}

test_member_without_log_supersedes_a_wiped_founder() {
	make_new_copies
	rm -r "$work/n1/data" "$work/n1/log"
	launch 1
	wait_for readyz_is 1 200
	put_back new 2
	rm "$work"/n2/data/raft/*
	launch 2
	logged 1 alarm=superseded
}

test_flipped_bits_in_small_files() {
	make_new_copies
	cp -p "$work/secret" "$work/configured"
	put_back new 1 2 3
	sed -i 's/"log_format":/&1/' "$work/n2/data/peers"
	launch_all 1 2
	wait_for readyz_is 1 200
	sed 's/^./x/' "$work/configured" >"$work/flipped"
	install -m 400 "$work/flipped" "$work/secret"
	launch 3
	logged 3 alarm=other_secret
	crash 3
	install -m 400 "$work/configured" "$work/secret"
	launch 3
	wait_for_three_voters
	! grep 'too old' "$work"/n[12]/log || fail "the format was believed"
}

test_node_with_the_last_chunk_is_repaired() {
	start_cluster
	head -c 100000 /dev/urandom >"$work/blob"
	wait_for on 1 blob put only "$work/blob"
	for n in 1 2 3; do
		wait_for test -e "$(chunk_file $n "$work/blob")"
	done
	crash 1 2 3
	rm -f "$work"/n[12]/data/blobs/??/* "$work"/n3/data/raft/*
	launch_all 1 2 3
	wait_for on 1 blob get only
}

# Without a log mark, nothing shows which writes the files may hold.
test_only_confirmed_quarantines_expire() {
	make_new_copies
	put_back new 1 2 3
	rm "$work/n3/data/log-mark" "$work"/n3/data/raft/*
	launch_all 1 2 3
	logged 3 'alarm=repaired.*until you remove them'
	wait_for_three_voters
	wait_for on 3 set second repair
	crash 3
	segment=$(grep -la repair "$work"/n3/data/raft/*)
	wrapper="strace -D -f --seccomp-bpf -o /dev/null -P $segment
		-e trace=read,pread64 -e inject=read,pread64:error=EIO"
	launch 3
	wrapper=
	wait_for grep -q 'input/output error' "$work/n3/data/corrupt/reason"
	wait_for_three_voters
	find "$work"/n3/data/corrupt* -exec touch -d '2 days ago' {} +
	wait_for test ! -e "$work/n3/data/corrupt"
	grep -qa marker=1 "$work/n3/data/corrupt-1/state/data.mdb"
}

# Another machine has taken over the name and address, and is down meanwhile.
test_removed_member_stays_out() {
	start_cluster
	crash 3
	save removed 3
	wait_for on 1 member remove "$(node_id 3)"
	rm -r "$work/n3/data"
	launch 3 --join "$(peer 1)"
	wait_for_three_voters
	new=$(node_id 3)
	crash 3
	for lost in raft 'raft state'; do
		put_back removed 3
		for dir in $lost; do
			rm -r "${work:?}/n3/data/$dir"
		done
		launch 3 --join "$(peer 1)"
		expect_exit 3 'was removed from the cluster'
	done
	holds 1 "(.members | length) == 3 and any(.members[]; .id == \"$new\")" ||
		fail "$(on 1 member list)"
}

test_volumes_of_another_cluster_are_refused() {
	make_new_copies
	launch 4
	wait_for on 4 set other cluster
	serves 4 other cluster
	crash 4
	for dir in raft state; do
		put_back new 1
		rm -r "${work:?}/n1/data/$dir"
		cp -a "$work/n4/data/$dir" "$work/n1/data/$dir"
		launch 1
		expect_exit 1 'belongs to.* cluster'
		diff -r "$work/n4/data/$dir" "$work/n1/data/$dir"
	done
}

run_tests "$@"

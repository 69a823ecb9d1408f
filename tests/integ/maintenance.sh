#!/bin/sh
# SPDX-License-Identifier: Apache-2.0
# `tally compact` and `tally scrub` in a cluster, and the background scrub.
set -eu
. "${top_srcdir:?}/tests/lib/sh/common.sh"
use_socket # administration
require python3 jq curl
. "$top_srcdir/tests/lib/sh/cluster.sh"
export TALLY_MIN_FREE_BYTES=0 TALLY_BLOBS_SCRUB=0

# admin N METHOD PATH: print the response.
admin() {
	at "$1" http "admin/$3" -X "$2"
}

store_bytes() {
	stat -c %s "$work/n$1/data/state/data.mdb"
}

test_members_are_compacted_beside_writers() {
	start_members
	head -c 1000000 /dev/urandom >"$work/value"
	# This must far exceed what the writers add meanwhile, about 6 MB.
	for i in $(seq 30); do
		on 1 set "big/$i" - <"$work/value"
	done
	on 2 dump >/dev/null # commits the store
	for i in $(seq 2 30); do
		on 1 delete "big/$i"
	done
	on 1 history purge big --yes >/dev/null
	[ "$(store_bytes 2)" -gt 29000000 ] || fail "the store did not grow"
	at 1 start_writers 1 2
	expect_status 0 on 2 compact
	stop_writers
	admin 2 GET compact | jq -e '.state == "done" and .total == 3 and
		all(.members[]; .bytes_after < .bytes_before / 2)'
	for n in 1 2 3; do
		on $n get big/1 | cmp -n 1000000 - "$work/value"
	done
}

# hold_compaction: start one on node 4, and hold it before it catches up.
hold_compaction() {
	copy=$work/n4/data/state/compact/data.mdb
	inject sync compact/data.mdb hang 0
	on 4 compact --wait=false
	wait_for test -e "$work/rule.hung"
}

test_a_node_serves_while_it_copies_its_store() {
	with_faults start_node 4
	on 4 set changed old
	on 4 set deleted old
	hold_compaction
	on 4 set changed new
	on 4 delete deleted
	prints new on 4 get changed
	end_injection
	logged 4 'compaction finished.*result=ok'
	prints new on 4 get changed
	not on 4 get deleted
	expect_status 0 on 4 scrub
}

test_a_shutdown_during_a_compaction_loses_nothing() {
	with_faults start_node 4
	hold_compaction
	on 4 set k new
	kill -TERM "$(pid_of 4)"
	logged 4 stopping
	end_injection
	logged 4 stopped
	not test -e "$copy"
	reap "$(pid_of 4)"
	start_node 4
	serves 4 k new
}

test_scrub_repairs_chunks() {
	start_members
	head -c 1000000 /dev/urandom >"$work/value"
	on 1 blob put file "$work/value"
	on 3 blob get file | cmp - "$work/value"
	chunk=$(find "$work/n3/data/blobs" -type f -path '*/blobs/??/*')
	echo corrupt >"$chunk"
	admin 3 POST scrub | jq -e '.state == "done" and .records > 0 and
		.done == .total and .corrupt_chunks == 1 and .repaired_chunks == 1'
	cmp "$chunk" "$work/value"
	rm -r "$work/n3/data/blobs"
	expect_status 0 on 3 scrub
	cmp "$chunk" "$work/value"
}

test_a_chunk_that_cannot_be_stored_is_not_called_lost() {
	start_members
	block_chunks 3
	echo contents >"$work/value"
	on 1 blob put file "$work/value"
	refused 1 'cannot store 1 chunks.*disk' on 3 scrub
	refused 1 'cannot store 1 chunks.*disk' on 3 blob verify file
	unblock_chunks 3
	on 3 scrub
}

# Start a node that has a snapshot and never pauses.
start_busy_node() {
	export TALLY_RAFT_SNAPSHOT_ENTRIES=10000000 TALLY_RAFT_SNAPSHOT_LOG_BYTES=10G
	start_daemon "$work/busy"
	tally set k marker=1
	tally gc log --force
	start_writers 1 4
	wait_for status_is '.revision > 100'
	tally scrub
}

test_a_busy_node_finds_a_corrupt_snapshot() {
	start_busy_node
	truncate -s 20 "$work"/busy/data/raft/snapshot-*[0-9]
	for _ in 1 2 3 4 5; do
		refused 1 'snapshot [0-9]+ is corrupt' tally scrub
	done
}

test_unreachable_member_is_reported() {
	start_members
	wait_for on 1 leader transfer n1
	crash 3
	wait_for holds 1 'any(.members[]; .status != "alive")'
	! on 1 compact 2>"$work/err" || fail "a member was skipped silently"
	expect_err 'compacted 2 of 3'
}

cursor() {
	od -An -tx1 "$work/n4/data/scrub-cursor" | tr -d ' \n'
}

cursor_is() {
	[ "$(cursor)" = "$1" ]
}

# With a long period, each start verifies one chunk: the one after the cursor.
test_chunk_scrub_resumes_after_restart() {
	launch 4
	for i in 1 2 3; do
		echo "$i" >"$work/value"
		wait_for on 4 blob put "file$i" "$work/value"
		on 4 blob get "file$i" >/dev/null
	done
	TALLY_BLOBS_SCRUB=31536000
	for hash in $(cd "$work/n4/data/blobs" && printf '%s\n' ??/* | tr -d /); do
		stop_node 4
		launch 4
		wait_for cursor_is "$hash"
	done
}

run_tests "$@"

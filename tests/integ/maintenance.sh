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

test_members_are_compacted_in_turn() {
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
	# In time order, each start is followed by its own end.
	turns=$(grep -h alarm=compacting "$work"/n?/log | sort |
		awk '{ printf "%s ", $4 }')
	[ "$turns" = 'raised cleared raised cleared raised cleared ' ] ||
		fail "the members did not take turns: $turns"
}

# A FIFO in place of the copy holds the compaction up for longer than a read
# otherwise waits.
test_a_read_waits_for_a_compaction() {
	keep_leader
	start_members
	wait_for on 1 leader transfer n1
	copy=$work/n3/data/state/compact/data.mdb
	mkdir -p "${copy%/*}"
	mkfifo "$copy"
	on 1 compact >/dev/null 2>&1 &
	compaction=$!
	wait_for grep -q 'log truncated' "$work/n3/log" # the step before the copy
	on 1 set k new
	at 3 http 'get?key=k' >"$work/read" &
	reader=$!
	# A read that begins later, and has nothing to excuse it, runs out of time.
	at 2 expect_http 503 'get?key=k&min_revision=1000000'
	cat "$copy" >/dev/null
	wait "$reader"
	jq -e '.data == "new"' "$work/read" || fail "$(cat "$work/read")"
	wait "$compaction" || : # a FIFO cannot be synced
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

#!/bin/sh
# SPDX-License-Identifier: Apache-2.0
# The chunks that the history retains, whole or as patches, on three nodes:
# collection, replacement of a node, their loss, and trimming.
set -eu
. "${top_srcdir:?}/tests/lib/sh/common.sh"
. "$top_srcdir/tests/lib/sh/cluster.sh"
require jq curl b2sum
cd "$work"

export TALLY_RAFT_ELECTION_TIMEOUT_MS=500 TALLY_RAFT_HEARTBEAT_MS=50 TALLY_BLOBS_GRACE=2

# everywhere OPERATOR FILE: wait for a test of the chunk on each node.
everywhere() {
	for n in 1 2 3; do
		# shellcheck disable=SC2086 # may be two words
		wait_for test $1 "$(chunk_file $n "$2")"
	done
}

# put N KEY FILE: also save the revision in FILE.revision. A node makes patches
# against the version that it has, so a read lets it catch up first.
put() {
	wait_for on "$1" history status
	wait_for on "$1" blob put "$2" "$3"
	on "$1" --json history status | jq .revision >"$3.revision"
}

# reads N KEY FILE: the blob had that content when it was put.
reads() {
	on "$1" blob get --at "$(cat "$3.revision")" "$2" | cmp - "$3"
}

replaced_chunks_outlive_collection() {
	head -c 50000 /dev/urandom >deleted
	put 1 deleted deleted
	on 1 blob rm deleted
	head -c 1000000 /dev/urandom >v0
	put 2 log v0
	for i in 1 2 3 4 5 6; do
		cp "v$((i - 1))" "v$i"
		echo "line $i" >>"v$i"
		[ "$i" -ne 4 ] || echo edit | dd of=v4 bs=1 seek=500 conv=notrunc 2>/dev/null
		everywhere -e "v$((i - 1))"
		put $((i % 3 + 1)) log "v$i"
	done
	at 1 reports '.chunk_bytes == 50000 and .bytes < 60000' history status ||
		fail "$(on 1 --json history status | jq -c .)"
	everywhere '! -e' v5
	everywhere -e deleted
	for i in 0 3 4 5; do
		reads $((i % 3 + 1)) log "v$i"
	done
	on 2 backup new patched >/dev/null
}

# No listing of the blobs shows this node the chunk.
a_node_fetches_a_version_that_it_missed() {
	head -c 1000 /dev/urandom >brief
	block_chunks 3
	put 1 brief brief
	on 1 blob rm brief
	wait_for at 3 reports '.alarms | index("chunk_missing")' status
	unblock_chunks 3
	everywhere -e brief
}

a_replaced_node_has_the_past() {
	wipe 3
	launch_member 3
	wait_for_three_voters
	cmp "$(chunk_file 3 deleted)" deleted
	reads 3 deleted deleted
	reads 3 log v2
}

a_revert_stores_a_patched_chunk_again() {
	on 3 restore "$(cat v2.revision)" /blobs/log --yes >/dev/null
	everywhere -e v2
	on 1 blob get log | cmp - v2
	reads 2 log v0
	reads 2 log v5
}

a_lost_version_is_reported_and_blocks_nothing() {
	crash 3
	rm "$(chunk_file 1 deleted)" "$(chunk_file 2 deleted)"
	expect_status 0 on 1 scrub
	expect_match 'only the history retains are lost'
	rm -r n3/data
	launch_member 3
	wait_for_three_voters
	wait_for at 1 reports '.total == 0 and .history_chunks == 1' blob lost
	wait_for at 1 status_is '.verdict == "healthy" and .failures_tolerated == 1'
	refused 1 'no node has a valid copy' on 1 blob get --at "$(cat deleted.revision)" deleted
	on 2 backup new lost >/dev/null
}

a_blob_beyond_the_budget_displaces_nothing() {
	on 1 history limits --bytes 2M --yes >/dev/null
	head -c 3M /dev/urandom >big
	put 2 big big
	on 2 blob rm big
	! reads 2 big big 2>/dev/null || fail "the blob was retained"
	reads 2 brief brief
}

trimming_releases_the_chunks() {
	on 1 history limits --bytes off --yes >/dev/null
	for file in big brief v6; do
		everywhere '! -e' $file
	done
	wait_for at 1 reports '.history_chunks == 0' blob lost
	wait_for at 1 status_is '.verdict == "healthy" and .failures_tolerated == 1'
	on 3 blob get log | cmp - v2
}

# The steps depend on each other.
start_members
replaced_chunks_outlive_collection
a_node_fetches_a_version_that_it_missed
a_replaced_node_has_the_past
a_revert_stores_a_patched_chunk_again
a_lost_version_is_reported_and_blocks_nothing
a_blob_beyond_the_budget_displaces_nothing
trimming_releases_the_chunks

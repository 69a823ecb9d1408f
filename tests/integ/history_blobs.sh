#!/bin/sh
# SPDX-License-Identifier: Apache-2.0
# The chunks that the history retains, whole or as patches, on three nodes:
# collection, replacement of a node, their loss, and trimming.
set -eu
# shellcheck source=tests/lib/sh/common.sh
. "${top_srcdir:?}/tests/lib/sh/common.sh"
# shellcheck source=tests/lib/sh/cluster.sh
. "$top_srcdir/tests/lib/sh/cluster.sh"
require jq curl b2sum
cd "$work"

export TALLY_RAFT_ELECTION_TIMEOUT_MS=500 TALLY_RAFT_HEARTBEAT_MS=50 TALLY_BLOBS_GRACE=2

start() {
	launch "$1" --name "n$1" --bootstrap-expect 3 --join "$(peer 1),$(peer 2),$(peer 3)"
}

# chunk N FILE: the path of the chunk with this content.
chunk() {
	echo "n$1/data/blobs/$(b2sum -l 256 "$2" | sed -E 's|(..)([^ ]*).*|\1/\2|')"
}

# everywhere OPERATOR FILE: wait for a test of the chunk on each node.
everywhere() {
	for n in 1 2 3; do
		# shellcheck disable=SC2086 # may be two words
		wait_for test $1 "$(chunk $n "$2")"
	done
}

# put N KEY FILE: also save the revision in FILE.revision.
put() {
	wait_for on "$1" blob put "$2" "$3"
	on "$1" --json history status | jq .revision >"$3.revision"
}

# reads N KEY FILE: the blob had that content when it was put.
reads() {
	on "$1" blob get --at "$(cat "$3.revision")" "$2" | cmp - "$3"
}

# answers N FILTER COMMAND...
answers() {
	answers_node=$1 filter=$2
	shift 2
	on "$answers_node" --json "$@" | jq -e "$filter" >/dev/null
}

is_healthy() {
	answers "$1" '.verdict == "healthy" and .failures_tolerated == 1' status
}

test_replaced_chunks_outlive_collection() {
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
	answers 1 '.chunk_bytes == 50000 and .bytes < 60000' history status ||
		fail "$(on 1 history status)"
	everywhere '! -e' v5
	everywhere -e deleted
	for i in 0 3 4 5; do
		reads $((i % 3 + 1)) log "v$i"
	done
	on 2 backup new patched >/dev/null
}

# No listing of the blobs shows this node the chunk.
test_a_node_fetches_a_version_that_it_missed() {
	head -c 1000 /dev/urandom >brief
	rmdir n3/data/blobs/tmp && : >n3/data/blobs/tmp
	put 1 brief brief
	on 1 blob rm brief
	wait_for answers 3 '.alarms | index("chunk_missing")' status
	rm n3/data/blobs/tmp
	everywhere -e brief
}

test_a_replaced_node_has_the_past() {
	wipe 3
	start 3
	wait_for_three_voters
	cmp "$(chunk 3 deleted)" deleted
	reads 3 deleted deleted
	reads 3 log v2
}

test_a_revert_stores_a_patched_chunk_again() {
	on 3 restore --revision "$(cat v2.revision)" --prefix log --yes >/dev/null
	everywhere -e v2
	on 1 blob get log | cmp - v2
	reads 2 log v0
	reads 2 log v5
}

test_a_lost_version_is_reported_and_blocks_nothing() {
	crash 3
	rm "$(chunk 1 deleted)" "$(chunk 2 deleted)"
	expect_status 0 on 1 scrub
	grep -q 'only the history retains are lost' out || fail "$(cat out)"
	rm -r n3/data
	start 3
	wait_for_three_voters
	wait_for answers 1 '.total == 0 and .history_chunks == 1' blob lost
	wait_for is_healthy 1
	expect_status 1 on 1 blob get --at "$(cat deleted.revision)" deleted
	expect_err 'no node has a valid copy'
	on 2 backup new lost >/dev/null
}

test_a_blob_beyond_the_budget_displaces_nothing() {
	on 1 history limits --bytes 2M --yes >/dev/null
	head -c 3M /dev/urandom >big
	put 2 big big
	on 2 blob rm big
	! reads 2 big big 2>/dev/null || fail "the blob was retained"
	reads 2 brief brief
}

test_trimming_releases_the_chunks() {
	on 1 history limits --bytes off --yes >/dev/null
	for file in big brief v6; do
		everywhere '! -e' $file
	done
	wait_for answers 1 '.history_chunks == 0' blob lost
	wait_for is_healthy 1
	on 3 blob get log | cmp - v2
}

for n in 1 2 3; do
	start $n
done
wait_for_three_voters
test_replaced_chunks_outlive_collection
test_a_node_fetches_a_version_that_it_missed
test_a_replaced_node_has_the_past
test_a_revert_stores_a_patched_chunk_again
test_a_lost_version_is_reported_and_blocks_nothing
test_a_blob_beyond_the_budget_displaces_nothing
test_trimming_releases_the_chunks

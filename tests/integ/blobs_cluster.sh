#!/bin/sh
# SPDX-License-Identifier: Apache-2.0
# Blob replication on three nodes: access through any node, catching up, loss of
# the quorum, repair of corrupt chunks, and a fourth node joining.
set -eu
. "${top_srcdir:?}/tests/lib/sh/common.sh"
. "$top_srcdir/tests/lib/sh/cluster.sh"
require jq

export TALLY_RAFT_ELECTION_TIMEOUT_MS=500 TALLY_RAFT_HEARTBEAT_MS=50
export TALLY_BLOBS_SCRUB=0

chunks() {
	(cd "$work/n$1/data/blobs" && find ./?? -type f 2>/dev/null | sort)
}

# has_all N COUNT: node N has COUNT intact chunks.
has_all() {
	[ "$(chunks "$1" | wc -l)" -eq "$2" ] &&
		(cd "$work/n$1/data/blobs" && chunks "$1" | while read -r f; do
			[ "$(b2sum -l 256 "$f" | cut -d ' ' -f 1)" = \
				"$(echo "$f" | tr -d ./)" ] || exit 1
		done)
}

# misses N: node N reports chunks that it cannot fetch.
misses() {
	grep -q 'cannot fetch missing blob chunks' "$work/n$1/log"
}

start_cluster

head -c 4200000 /dev/urandom >"$work/a"
head -c 100000 /dev/urandom >"$work/b"
on 2 blob put a "$work/a"
for n in 1 3; do
	on "$n" blob get a "$work/copy"
	cmp "$work/a" "$work/copy"
	wait_for has_all "$n" 2
done

# A corrupt chunk is never served, and is repaired from another node.
chunk=$(chunks 3 | head -n 1)
printf X | dd of="$work/n3/data/blobs/$chunk" conv=notrunc bs=1 seek=9 2>/dev/null
on 3 blob get a "$work/copy"
cmp "$work/a" "$work/copy"
has_all 3 2 || fail "the damaged chunk was not replaced"
# So is a missing chunk, unless it was already refetched.
verify_repairs() {
	rm "$work/n3/data/blobs/$chunk"
	on 3 blob verify a >"$work/out"
	has_all 3 2 || fail "a missing chunk was not replaced"
	grep -q '^repaired  *1' "$work/out"
}
wait_for verify_repairs

# One node is down.
crash 3
wait_for on 1 blob put b "$work/b"
on 2 blob get b "$work/copy"
cmp "$work/b" "$work/copy"
# With two nodes down, no blob becomes visible.
crash 2
status=0
on 1 --timeout 4 blob put c "$work/b" 2>"$work/err" ||
	status=$?
[ "$status" -ge 3 ] || fail "stored on one of three: $status"
# The uploads so far must not race with the grace period.
export TALLY_BLOBS_GRACE=2
crash 1
launch 1
start_node 2
# A chunk that could not be stored is fetched again.
block_chunks 3
start_node 3
wait_for misses 3
unblock_chunks 3
for n in 1 2 3; do
	wait_for has_voters "$n" 3
	wait_for has_all "$n" 3
done
expect_status 1 on 2 blob get c "$work/copy"

# A new member receives all chunks, and deleted ones are collected everywhere.
start_node 4 --join "$(peer 1)"
wait_for has_all 4 3
on 4 blob get b "$work/copy"
cmp "$work/b" "$work/copy"
on 4 blob rm a
on 4 history purge a --yes >/dev/null
for n in 1 2 3 4; do
	wait_for has_all "$n" 1
done

# A blob renamed before the next scan is still found to be missing.
block_chunks 4
pause_process "$(pid_of 4)"
wait_for on 1 blob put new "$work/a"
wait_for at 1 http 'fs/rename?space=blobs&from=new&to=a' -X POST
kill -CONT "$(pid_of 4)"
wait_for misses 4
unblock_chunks 4
wait_for has_all 4 3

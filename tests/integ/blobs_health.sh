#!/bin/sh
# SPDX-License-Identifier: Apache-2.0
# Missing and lost chunks change the verdict and restrict membership changes.
set -eu
# shellcheck source=tests/lib/sh/common.sh
. "${top_srcdir:?}/tests/lib/sh/common.sh"
# shellcheck source=tests/lib/sh/cluster.sh
. "$top_srcdir/tests/lib/sh/cluster.sh"
require jq curl

export TALLY_RAFT_ELECTION_TIMEOUT_MS=500 TALLY_RAFT_HEARTBEAT_MS=50

start() {
	launch "$1" --name "n$1" --bootstrap-expect 3 \
		--join "$(peer 1),$(peer 2),$(peer 3)"
}

# shows N FILTER: the node's status satisfies a jq condition.
shows() {
	on "$1" --json status | jq -e "$2"
}

alarm() {
	echo "any(.alarm_details[]; .kind == \"$1\" and .name == \"n$2\")"
}

is_healthy() {
	shows "$1" '.verdict == "healthy" and .failures_tolerated == 1'
}

# chunk N FILE: the path of the chunk with this content.
chunk() {
	echo "$work/n$1/data/blobs/$(b2sum -l 256 "$2" | sed -E 's|(..)([^ ]*).*|\1/\2|')"
}

put() {
	head -c "$1" /dev/urandom >"$work/$2"
	on 1 ${3:+-t "$3"} blob put "$2" "$work/$2"
	for n in 1 2 3; do
		wait_for test -e "$(chunk $n "$work/$2")"
	done
}

# block N: the node cannot store chunks until unblock N.
block() {
	rmdir "$work/n$1/data/blobs/tmp"
	: >"$work/n$1/data/blobs/tmp"
}

unblock() {
	rm "$work/n$1/data/blobs/tmp"
}

test_sizes_are_current() {
	put 30000 kept
	put 20000 removed
	wait_for shows 2 '.blobs.total_bytes == 50000 and .blobs.bytes == 50000'
	on 1 blob rm removed
	wait_for shows 2 '.blobs.total_bytes == 30000'
}

test_voter_without_a_chunk_does_not_count() {
	crash 3
	block 3
	echo late >"$work/late"
	wait_for on 1 blob put late "$work/late"
	start 3
	wait_for shows 1 "$(alarm chunk_missing 3) and .verdict == \"degraded\" and
		.failures_tolerated == 0 and .healthy_voters == 2"
	holds 1 '.members[] | select(.name == "n3") | .chunks_missing == 1'
	on 1 doctor | grep '^WARN alarm chunk_missing on n3'
	expect_status 1 on 1 member remove n2
	expect_err 'would not be on a majority'
}

test_standby_without_a_chunk_is_not_promoted() {
	wait_for on 1 member demote n3
	wait_for eval 'on 1 member promote n3 2>&1 | grep "lacks 1 chunks"'
	holds 1 '.members[] | select(.name == "n3") | .role == "standby"'
	unblock 3
	wait_for on 1 member promote n3
	cmp "$(chunk 3 "$work/late")" "$work/late"
	wait_for is_healthy 1
}

# Nothing reads the first blob, so only the audit can notice its loss.
test_lost_blobs_are_named_to_administrators() {
	on 1 tenant create shop
	put 1000 deleted shop
	put 1000 corrupt
	for n in 1 2 3; do
		block $n
	done
	for n in 1 2 3; do
		rm "$(chunk $n "$work/deleted")"
		echo garbage >"$(chunk $n "$work/corrupt")"
	done
	for n in 1 2 3; do
		unblock $n
	done
	! on 1 blob get corrupt >"$work/out" || fail "a corrupt blob was read"
	wait_for eval 'on 1 --json blob lost | jq -e ".total == 2"'
	expect_status 0 on 1 blob lost
	expect_out "$(printf 'tenant   key\ndefault  corrupt\nshop     deleted')"
	wait_for shows 1 "$(alarm chunk_lost 1) and .verdict == \"degraded\" and
		.failures_tolerated == 0"
	expect_status 2 on 1 doctor
	grep '^FAIL blob deleted of tenant shop' "$work/out"
	on 1 metrics | grep '^tally_alarm{kind="chunk_lost"'
	! on 1 --json status | grep -e deleted -e shop || fail "the status names a blob"
}

# The file exists, and nothing reads it again.
test_corrupt_chunk_is_remembered() {
	for n in 1 2 3; do
		wait_for test -s "$work/n$n/data/blobs-corrupt"
	done
	crash 1 2 3
	start 1
	expect_status 3 on 1 --timeout 1 blob lost
	start 2
	start 3
	wait_for eval 'on 1 --json blob lost | jq -e ".total == 2"'
}

test_dead_member_may_have_the_last_copy() {
	crash 3
	wait_for eval 'on 1 member remove n3 2>&1 | grep "last copy of 2 chunks.*--force"'
	rm -r "$work/n3/data"
	start 3
	logged 3 'last copy'
	holds 1 '[.members[] | select(.role == "voter")] | length == 3'
}

test_upload_or_deletion_ends_the_loss() {
	on 1 -t shop blob rm deleted
	on 2 blob put corrupt "$work/corrupt"
	wait_for_three_voters
	wait_for is_healthy 1
	expect_status 0 on 1 blob lost
	expect_out ''
	for name in kept late corrupt; do
		cmp "$(chunk 3 "$work/$name")" "$work/$name"
	done
}

for n in 1 2 3; do
	start $n
done
wait_for_three_voters
test_sizes_are_current
test_voter_without_a_chunk_does_not_count
test_standby_without_a_chunk_is_not_promoted
test_lost_blobs_are_named_to_administrators
test_corrupt_chunk_is_remembered
test_dead_member_may_have_the_last_copy
test_upload_or_deletion_ends_the_loss

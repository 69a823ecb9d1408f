#!/bin/sh
# SPDX-License-Identifier: Apache-2.0
# Missing and lost chunks change the verdict and restrict membership changes.
set -eu
. "${top_srcdir:?}/tests/lib/sh/common.sh"
. "$top_srcdir/tests/lib/sh/cluster.sh"
use_socket # monitoring
require jq curl

export TALLY_RAFT_ELECTION_TIMEOUT_MS=500 TALLY_RAFT_HEARTBEAT_MS=50

setup() {
	start_members
}

tolerates_a_failure() {
	at "$1" status_is '.verdict == "healthy" and .failures_tolerated == 1'
}

alarm() {
	echo "any(.alarm_details[]; .kind == \"$1\" and .name == \"n$2\")"
}

put() {
	head -c "$1" /dev/urandom >"$work/$2"
	on 1 ${3:+-t "$3"} blob put "$2" "$work/$2"
	for n in 1 2 3; do
		wait_for test -e "$(chunk_file $n "$work/$2")"
	done
}

test_sizes_are_current() {
	put 30000 kept
	put 20000 removed
	wait_for at 2 status_is '.blobs.total_bytes == 50000 and .blobs.bytes == 50000'
	on 1 blob rm removed
	wait_for at 2 status_is '.blobs.total_bytes == 30000'
}

test_voter_without_a_chunk_does_not_count() {
	crash 3
	block_chunks 3
	echo late >"$work/late"
	wait_for on 1 blob put late "$work/late"
	launch_member 3
	wait_for at 1 status_is "$(alarm chunk_missing 3) and .verdict == \"degraded\" and
		.failures_tolerated == 0 and .healthy_voters == 2"
	holds 1 '.members[] | select(.name == "n3") | .chunks_missing == 1'
	on 1 doctor | grep '^WARN alarm chunk_missing on n3'
	refused 1 'would not be on a majority' on 1 member remove n2

	# As a standby, it is not promoted.
	wait_for on 1 member demote n3
	wait_for eval 'on 1 member promote n3 2>&1 | grep "lacks 1 chunks"'
	holds 1 '.members[] | select(.name == "n3") | .role == "standby"'
	unblock_chunks 3
	wait_for on 1 member promote n3
	cmp "$(chunk_file 3 "$work/late")" "$work/late"
	wait_for tolerates_a_failure 1
}

# Nothing reads the first blob, so only the audit can notice its loss.
lost_blobs_are_named_to_administrators() {
	on 1 tenant create shop
	put 1000 kept
	put 1000 deleted shop
	put 1000 corrupt
	for n in 1 2 3; do
		block_chunks $n
	done
	for n in 1 2 3; do
		rm "$(chunk_file $n "$work/deleted")"
		echo garbage >"$(chunk_file $n "$work/corrupt")"
	done
	for n in 1 2 3; do
		unblock_chunks $n
	done
	! on 1 blob get corrupt >"$work/out" || fail "a corrupt blob was read"
	wait_for eval 'on 1 --json blob lost | jq -e ".total == 2"'
	prints "$(printf 'tenant   key\ndefault  /blobs/corrupt\nshop     /blobs/deleted')" on 1 blob lost
	wait_for at 1 status_is "$(alarm chunk_lost 1) and .verdict == \"degraded\" and
		.failures_tolerated == 0"
	expect_status 2 on 1 doctor
	grep '^FAIL blob deleted of tenant shop' "$work/out"
	on 1 metrics | grep '^tally_alarm{kind="chunk_lost"'
	! on 1 --json status | grep -e deleted -e shop || fail "the status names a blob"
}

# The file exists, and nothing reads it again.
corrupt_chunk_is_remembered() {
	for n in 1 2 3; do
		wait_for test -s "$work/n$n/data/blobs-corrupt"
	done
	crash 1 2 3
	launch_member 1
	expect_status 3 on 1 --timeout 1 blob lost
	launch_member 2
	launch_member 3
	wait_for eval 'on 1 --json blob lost | jq -e ".total == 2"'
}

dead_member_may_have_the_last_copy() {
	crash 3
	wait_for eval 'on 1 member remove n3 2>&1 | grep "last copy of 2 chunks.*--force"'
	rm -r "$work/n3/data"
	launch_member 3
	logged 3 'last copy'
	holds 1 '[.members[] | select(.role == "voter")] | length == 3'
}

upload_or_deletion_ends_the_loss() {
	on 1 -t shop blob rm deleted
	on 2 blob put corrupt "$work/corrupt"
	wait_for_three_voters
	wait_for tolerates_a_failure 1
	prints '' on 1 blob lost
	for name in kept corrupt; do
		cmp "$(chunk_file 3 "$work/$name")" "$work/$name"
	done
}

test_blobs_are_lost_and_return() {
	lost_blobs_are_named_to_administrators
	corrupt_chunk_is_remembered
	dead_member_may_have_the_last_copy
	upload_or_deletion_ends_the_loss
}

run_tests "$@"

#!/bin/sh
# SPDX-License-Identifier: Apache-2.0
# The history counts as used space. It survives a full disk, and each remedy that
# the error names makes the node writable again.
set -eu
. "${top_srcdir:?}/tests/lib/sh/disk.sh"
require jq
export TALLY_MIN_FREE_BYTES=16M TALLY_RAFT_SNAPSHOT_LOG_BYTES=8M TALLY_BLOBS_GRACE=1

# write KEY: with a value that shares nothing with the previous one
write() {
	head -c 1000000 /dev/urandom | tally set "$1" -
}

# Overwrite KEY, in which % is a counter, until even a log truncation cannot help.
fill() {
	count=0 refusals=0
	while [ "$refusals" -lt 25 ]; do
		count=$((count + 1))
		[ "$count" -lt 1000 ] || fail "the disk does not fill up"
		if write "$(echo "$1" | sed "s/%/$count/")" 2>"$work/err"; then
			refusals=0
		else
			refusals=$((refusals + 1))
		fi
	done
	expect_err 'disk full: .*tally history purge PATH.*tally history limits --bytes'
}

expect_writable() {
	for i in $(seq 10); do
		wait_for write "more/$i"
	done
	tally delete -r more/ --yes >/dev/null
	tally history purge more --yes >/dev/null
}

lower_limits_free_the_disk() {
	first=$(tally history status --json | jq .revision)
	fill k
	prints old tally get --at "$first" small
	tally delete small
	tally history limits --bytes 1M --yes >/dev/null
	expect_writable
	tally history limits --bytes 1G --yes >/dev/null
}

a_purge_frees_the_disk() {
	fill k
	tally history purge k --yes >/dev/null
	expect_writable
}

# The history's copy of the tree would not fit.
a_large_deletion_frees_the_disk() {
	fill tree/%
	wait_for reports '.alarms | index("disk_full")' status
	tally delete -r tree/ --yes >/dev/null
	expect_writable
}

collect_and_put() {
	tally gc >/dev/null && tally blob put c "$work/blob"
}

a_purge_frees_the_space_of_a_deleted_blob() {
	tally blob rm b
	# Blobs need four times min_free_bytes.
	fallocate -l "$(($(free_mib) - 64 - 1))M" "$disk/filler"
	head -c 4000000 /dev/urandom >"$work/blob"
	refused 1 'tally status' tally blob put c "$work/blob"
	wait_for reports 'any(.alarm_details[]; .message | test("history purge PATH.*tally gc"))' status
	tally history purge b --yes >/dev/null
	wait_for collect_and_put
	rm "$disk/filler"
}

# Another program takes the last byte, so a purge cannot help.
the_named_amount_frees_an_exhausted_disk() {
	wait_for is_exhausted
	! grep purge "$work/err" || fail "the advice cannot help"
	mib=$(sed 's/.*free \([0-9]*\) MiB.*/\1/' "$work/err")
	truncate -s "-${mib}M" "$disk/filler"
	wait_for write k
}

is_exhausted() {
	cat /dev/zero >>"$disk/filler" 2>/dev/null || :
	! tally set k v 2>"$work/err" &&
		grep -q 'disk full: free [0-9]* MiB on' "$work/err"
}

make_disk 160M
# This upload may take longer than the short grace period.
wrapper='env TALLY_BLOBS_GRACE=3600' start_daemon "$work/a"
head -c 12000000 /dev/urandom | tally blob put b -
stop_daemon
wrapper='' start_daemon "$work/a"
a_purge_frees_the_space_of_a_deleted_blob # while the Raft log's size is steady
tally set small old
lower_limits_free_the_disk
a_purge_frees_the_disk
a_large_deletion_frees_the_disk
! grep 'wait for space' "$work/a/log" || fail "the disk was exhausted"
tally compact >/dev/null
the_named_amount_frees_an_exhausted_disk
stop_daemon

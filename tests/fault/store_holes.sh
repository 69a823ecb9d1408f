#!/bin/sh
# SPDX-License-Identifier: Apache-2.0
# A store that is too large to be copied returns the history's pages to the disk.
set -eu
. "${top_srcdir:?}/tests/lib/sh/disk.sh"
require jq
export TALLY_MIN_FREE_BYTES=16M TALLY_RAFT_SNAPSHOT_LOG_BYTES=8M

history_mb() {
	tally history status --json | jq '.bytes / 1000000 | floor'
}

# leave MIB: fill the rest of the disk
leave() {
	excess=$(($(free_mib) - $1))
	[ "$excess" -le 0 ] || fallocate -l "${excess}M" "$(mktemp "$disk/filler.XXX")"
}

overwrite() {
	for i in $(seq "$1"); do
		expect_status 0 tally set k - <"$work/value$((i % 2))"
	done
}

the_history_gives_way_to_a_blob() {
	before=$(history_mb)
	leave 65 # blobs need four times min_free_bytes
	expect_status 0 tally blob put b "$work/blob"
	after=$(history_mb)
	[ "$after" -lt "$before" ] || fail "nothing was trimmed"
	[ "$after" -gt $((before / 2)) ] || fail "only $after MB of $before are left"
}

# The node first releases its reserve and shortens its log. It trims only while
# the disk is full, so in this order the space from trimming is never refilled.
fill_until_trimmed() {
	alarms=$(tally status --json | jq -c .alarms)
	[ "$(history_mb)" -ge "$before" ] || return 0
	echo "$alarms" | grep -q disk_full || leave 2
	return 1
}

the_history_gives_way_to_the_log() {
	before=$(history_mb)
	wait_for fill_until_trimmed
	wait_for tally set small 1
	overwrite 5
}

# The holes exceed the free space, and each write fills some of them.
a_key_can_be_overwritten_forever() {
	leave 48 # min_free_bytes, and what the log is charged
	overwrite 60
}

the_store_survives_a_crash() {
	kill_daemon
	start_daemon "$work/a"
	tally blob get b | cmp - "$work/blob"
	tally get live | head -c 1000000 | cmp - "$work/value1"
	expect_status 0 tally scrub
}

make_disk 550M
head -c 1000000 /dev/urandom >"$work/value0"
head -c 1000000 /dev/urandom >"$work/value1"
head -c 12000000 /dev/urandom >"$work/blob"
start_daemon "$work/a"
tally set live - <"$work/value1"
overwrite 120
the_history_gives_way_to_a_blob
the_history_gives_way_to_the_log
a_key_can_be_overwritten_forever
the_store_survives_a_crash
stop_daemon

#!/bin/sh
# SPDX-License-Identifier: Apache-2.0
# On a small disk the history yields to writes, fairly and no more than needed.
set -eu
. "${top_srcdir:?}/tests/lib/sh/disk.sh"
require jq
export TALLY_MIN_FREE_BYTES=16M TALLY_RAFT_SNAPSHOT_LOG_BYTES=8M
# Longer than the interval of the census, which must not restart it.
export TALLY_BLOBS_GRACE=7

history_is() {
	reports "$1" history status
}

expect_history() {
	history_is "$1" || fail "not $1: $(tally history status)"
}

# overwrite COUNT COMMAND...: with alternating values
overwrite() {
	count=$1
	shift
	for i in $(seq "$count"); do
		expect_status 0 tally "$@" - <"$work/value$((i % 2))"
	done
}

# Each write records the limit that the disk imposes.
is_tight() {
	tally set more 1 && history_is '.disk_limit_bytes < 6000000'
}

a_key_can_be_overwritten_forever() {
	overwrite 300 set k
	expect_history '.limited_by == "disk" and .changes > 5'
	tally status | grep -q '^history .*disk space' || fail "$(tally status)"
}

a_disk_that_others_fill_takes_writes_and_retains_history() {
	changes=$(tally history status --json | jq .changes)
	fallocate -l "$(($(free_mib) - 12))M" "$disk/filler"
	wait_for is_tight
	rm "$disk/filler"
	expect_history ".changes >= $changes - 2"
}

retained_chunks_give_way_to_a_blob() {
	head -c 12000000 /dev/urandom >"$work/blob"
	tally blob put b "$work/blob"
	tally blob rm b
	expect_history '.chunk_bytes >= 12000000'
	# Blobs need four times min_free_bytes.
	fallocate -l "$(($(free_mib) - 64 - 4))M" "$disk/filler"
	head -c 8000000 /dev/urandom >"$work/blob"
	wait_for tally blob put c "$work/blob" # after blobs.grace
	expect_history '.chunk_bytes == 0 and .limited_by == "disk"'
	rm "$disk/filler"
}

earlier_values_give_way_to_a_blob() {
	overwrite 25 set k
	expect_history '.bytes >= 15000000'
	tally compact >/dev/null # so that neither the log nor free pages can help
	fallocate -l "$(($(free_mib) - 64 - 1))M" "$disk/filler"
	head -c 4000000 /dev/urandom >"$work/blob"
	expect_status 0 tally blob put d "$work/blob"
	expect_history '.changes > 0'
	rm "$disk/filler"
}

the_quiet_tenant_has_its_history() {
	[ "$(tally -t quiet history status --json | jq .changes)" = 2 ] ||
		fail "$(tally -t quiet history status)"
}

make_disk 320M
head -c 1000000 /dev/urandom >"$work/value0"
head -c 1000000 /dev/urandom >"$work/value1"
start_daemon "$work/a"
create_tenants quiet
tally -t quiet set k old
tally -t quiet set k new
retained_chunks_give_way_to_a_blob # while the Raft log's size is steady
a_key_can_be_overwritten_forever
a_disk_that_others_fill_takes_writes_and_retains_history
earlier_values_give_way_to_a_blob
the_quiet_tenant_has_its_history
stop_daemon

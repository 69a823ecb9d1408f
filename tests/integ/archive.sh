#!/bin/sh
# SPDX-License-Identifier: Apache-2.0
# The continuous archive of a single node: restores by time and revision,
# refusals, outages, timelines, retention and encryption.
set -eu
. "${top_srcdir:?}/tests/lib/sh/common.sh"
. "$top_srcdir/tests/lib/sh/backup.sh"
. "$top_srcdir/tests/lib/sh/cluster.sh"
use_socket # backups and recovery
require jq script
export TALLY_MIN_FREE_BYTES=1M

now() {
	date -u +%Y-%m-%dT%H:%M:%S.%NZ
}

# restored_has KEY VALUE OPTION...: restore, and read KEY from the result.
restored_has() {
	key=$1 value=$2 original_daemon=$daemon_dir
	shift 2
	rm -rf copy
	mkdir copy
	expect_status 0 tally restore --data-dir copy/data "$@"
	doctor_passes -D copy/data
	start_daemon "$work/copy"
	prints "$value" tally get "$key"
	kill_daemon
	use_daemon "$original_daemon"
}

# Archive two values of app/host. Sets $first, $between and $original.
archive_two_values() {
	start_configured node 'archive: {dir: dest/archive, spool_bytes: 64K}'
	wait_for is_archived
	tally set app/host first
	first=$(revision)
	original=$(tally --json archive status | jq -r .timeline)
	between=$(now)
	tally set app/host second
	wait_for is_archived
}

test_restore_by_time_by_revision_and_to_the_end() {
	archive_two_values
	restored_has app/host first --from dest/archive "$between"
	restored_has app/host first --from dest/archive "$first"
	restored_has app/host second --from dest/archive
	idle=$(now)
	wait_for tally restore --from dest/archive "$idle" --data-dir idle
}

test_points_outside_the_archive_are_refused() {
	archive_two_values
	refuses_restore "outside the archive; available: 2.*\(revisions 0 to $(revision)\)" \
		--from dest/archive 2001-01-01T00:00:00Z
	refuses_restore 'outside the archive' --from dest/archive 2200-01-01T00:00:00+01:00
	refuses_restore 'outside the archive' --from dest/archive 1000
	refuses_restore 'no archive' --from node 1
	refuses_restore 'backup "revision:someday" not found' --from dest/archive revision:someday
}

test_a_blob_with_two_names_is_archived() {
	archive_two_values
	echo one | tally blob put a
	expect_http 200 'fs/link?space=blobs&from=a&to=b' -X POST
	wait_for is_archived
	echo two | tally blob put a
	wait_for is_archived
	start_restored --from dest/archive
	prints two tally blob get a
	prints two tally blob get b
}

test_cat_names_the_author() {
	archive_two_values
	(umask 077 && tally key create app >app.key)
	tally -k app.key set app/host third
	wait_for is_archived
	tally archive cat "$first" |
		jq -r 'select(.key == "app/host") | "\(.value) \(.uid // (.api_key | length))"' >lines
	printf 'first %s\nsecond %s\nthird 16\n' "$(id -u)" "$(id -u)" | diff - lines
}

test_progress_is_shown_only_on_a_terminal() {
	archive_two_values
	script -qefc 'tally archive verify && tally archive cat >lines' terminal </dev/null >/dev/null
	grep 'backup verify: [0-9]* revisions, [0-9.]* MiB' terminal
	grep 'archive cat: [0-9]* changes, [0-9.]* MiB' terminal
	expect_status 0 tally archive verify
	[ ! -s err ] || fail "progress without a terminal: $(cat err)"
}

# The daemon is paused meanwhile, because it recreates a missing destination.
begin_outage() {
	pause_process "$daemon_pid"
	mv dest away
	: >dest
	kill -CONT "$daemon_pid"
}

end_outage() {
	pause_process "$daemon_pid"
	rm dest
	mv away dest
	kill -CONT "$daemon_pid"
}

test_an_outage_and_a_crash_leave_no_gap() {
	archive_two_values
	begin_outage
	tally set app/host spooled
	wait_for archive_is '.state == "failing"'
	expect_status 1 tally archive status
	tally --json status | jq -e '.alarms | index("archive")'
	kill_daemon
	start_configured node 'archive: {dir: dest/archive, spool_bytes: 64K}'
	end_outage
	wait_for is_archived
	tally --json status | jq -e '.alarms | index("archive") | not'
	tally --json archive list | jq -e '.ranges | length == 1'
	restored_has app/host spooled --from dest/archive
}

test_a_longer_outage_is_recorded_as_a_gap() {
	archive_two_values
	last=$(revision)
	begin_outage
	for i in 1 2 3 4; do
		head -c 40000 /dev/urandom | tally set "big$i" -
		tally limits >/dev/null # commits the store, which trims the journal
	done
	end_outage
	wait_for archive_is ".base_revision == $(revision)"
	tally set app/host after
	stop_daemon # archives the last write
	tally --json archive list --from dest/archive |
		jq -e "[.ranges[].after_gap] == [false, true] and .ranges[0].last_revision == $last"
	tally --json archive verify --from dest/archive | jq -e '.gaps == 1'
	tally archive cat --from dest/archive | grep "\"gap_first\":$((last + 1))"
	refuses_restore 'outside the archive' --from dest/archive $((last + 1))
	restored_has app/host second --from dest/archive "$last"
	restored_has app/host after --from dest/archive
}

test_a_restored_cluster_continues_in_a_new_timeline() {
	archive_two_values
	stop_daemon
	mkdir next
	tally restore --from dest/archive "$first" --data-dir next/data
	start_configured next 'archive: {dir: dest/archive}'
	wait_for is_archived
	tally set app/host next
	next=$(tally --json archive status | jq -r .timeline)
	stop_daemon
	refuses_restore '2 clusters' --from dest/archive
	restored_has app/host next --from dest/archive --cluster "$next"
	restored_has app/host first --from dest/archive --cluster "$original" "$between"
}

test_a_corrupt_segment_is_refused() {
	archive_two_values
	stop_daemon
	segment=$(find "dest/archive/cluster-$original/journal" -type f | sort | head -n 1)
	printf corrupt | dd of="$segment" bs=1 seek=90 conv=notrunc 2>/dev/null
	refuses_restore "${segment#dest/archive/}" --from dest/archive --cluster "$original" "$first"
	expect_status 1 tally archive verify --from dest/archive
}

test_crashes_under_load_leave_no_gap() {
	start_configured busy 'archive: {dir: busy/archive}'
	wait_for is_archived
	start_writers 1 4
	for _ in 1 2 3; do
		wait_for archive_is ".revision > $(($(revision) + 300))"
		kill_daemon
		start_configured busy 'archive: {dir: busy/archive}'
	done
	stop_writers
	tally --json status >live
	stop_daemon
	tally --json archive verify --from busy/archive | jq -e '.gaps == 0'
	tally --json restore --from busy/archive "$(jq .visible_revision live)" -D replayed >result
	[ "$(jq .state_hash result)" = "$(jq .state_hash live)" ] || fail "the replayed state differs"
}

starts_later() {
	head -c 60000 /dev/urandom | tally set churn -
	wait_closely is_archived
	tally --json archive list --encryption-key-file right | jq -es '.[0].ranges[0].first_revision > 0'
}

test_encryption_and_retention_by_size() {
	make_secret right
	make_secret wrong
	start_configured sealed 'archive: {dir: small, max_bytes: 200K}' 'backup: {key_file: right}'
	wait_for is_archived
	wait_closely starts_later
	tally set secret plaintext-value
	stop_daemon
	! grep -r plaintext-value small || fail "the archive is not encrypted"
	tally archive verify --from small --encryption-key-file right
	refuses_restore 'encrypted' --from small
	refuses_restore 'key' --from small --encryption-key-file wrong
	refuses_restore 'outside the archive' --from small --encryption-key-file right 0
	restored_has secret plaintext-value --from small --encryption-key-file right
}

test_the_archive_of_a_joining_node_starts_with_its_snapshot() {
	launch 1
	wait_for on 1 set a 1
	on 1 set b 2
	TALLY_ARCHIVE_DIR=$work/joined start_node 2 --join "$(peer 1)"
	use 2
	wait_for is_archived
	tally --json archive list | jq -e '[.ranges[].first_revision >= 2] == [true]'
}

test_small_changes_to_a_blob_add_little() {
	start_configured node 'archive: {dir: archive}'
	wait_for is_archived
	head -c 4500000 /dev/urandom >db
	tally cp ./db /blobs/db
	wait_for is_archived
	before=$(du -sb archive | cut -f 1)
	for size in 4500000 4504096 4000000; do
		for page in 0 500 1050; do
			echo $size | dd of=db bs=4096 seek=$page conv=notrunc status=none
		done
		truncate -s $size db
		tally cp ./db /blobs/db
	done
	tally mv /blobs/db /blobs/moved
	wait_for is_archived
	added=$(($(du -sb archive | cut -f 1) - before))
	[ $added -lt 20000 ] || fail "the archive has grown by $added bytes"
	tally archive verify --from archive
	mkdir copy
	tally restore --data-dir copy/data --from archive
	start_daemon "$work/copy"
	tally blob get moved | cmp - db
}

test_only_one_location_can_be_configured() {
	expect_status 2 env TALLY_ARCHIVE_DIR=a TALLY_ARCHIVE_S3=s3://b tallyd -D unused -s unused.sock
	expect_err 'conflicts with archive.dir'
}

run_tests "$@"

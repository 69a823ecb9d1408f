#!/bin/sh
# SPDX-License-Identifier: Apache-2.0
# Objects that a bucket has moved to an archive class count as missing, are
# stored again, and can be used once they are thawed.
set -eu
. "${top_srcdir:?}/tests/lib/sh/common.sh"
. "$top_srcdir/tests/lib/sh/backup.sh"
. "$top_srcdir/tests/lib/sh/minio.sh"
use_socket # backups and recovery

url=s3://tally/site
cause='archive storage class'

setup() {
	start_minio
	start_s3_proxy
	head -c 100000 /dev/urandom >blob
	hash=$(b2sum -l 256 blob | cut -d ' ' -f 1)
}

start() {
	start_configured node "backup: {s3: \"$url\"}" "$@"
}

objects() {
	s3_curl 'tally/?list-type=2' | grep -o '<Key>[^<]*' | cut -c 6-
}

# transition CLASS PATTERN
transition() {
	objects | grep "$2" | sed "s/^/$1 /" >classes
	test -s classes
	mv classes proxy/classes
}

has_copies() {
	[ "$(objects | grep -c "$hash")" -eq "$1" ]
}

# has_blob OPTION...
has_blob() {
	start_restored --from $url "$@"
	tally blob get image copy
	cmp blob copy
	stop_restored
}

test_the_next_backup_stores_a_cold_chunk_again() {
	start
	tally blob put image blob
	tally backup create
	for class in GLACIER DEEP_ARCHIVE INTELLIGENT_TIERING; do
		transition $class "$hash"
		refuses_restore "$cause" --from $url
		# No listing shows the tier.
		[ $class != INTELLIGENT_TIERING ] || refused 1 "$cause" tally backup verify latest
		refused 1 "$cause" tally scrub
		wait_for has_alarm backup_corrupt
		tally set k $class
		tally backup create --incremental
		has_blob
		tally scrub
		wait_for is_healthy
	done
}

test_a_class_that_can_be_read_at_once_is_not_cold() {
	start
	tally blob put image blob
	tally backup create
	transition GLACIER_IR .
	tally scrub
	tally backup status --from $url
	has_blob
}

test_backups_and_the_archive_continue_after_all_objects_have_become_cold() {
	start 'archive: {enabled: true}'
	wait_for is_archived
	tally blob put image blob
	first=$(tally backup create)
	wait_for is_archived
	stop_daemon
	transition GLACIER .
	refuses_restore "$cause" --from $url
	refused 1 'corrupt or lost' tally backup status --from $url
	start 'archive: {enabled: true}'
	wait_for has_alarm backup_corrupt
	tally status | tr -s '\n ' ' ' | grep "$cause"
	tally set k later
	tally backup create
	wait_for is_archived
	has_blob
	touch proxy/thawed
	has_blob "backup:$first"
}

test_a_cold_segment_retains_its_chunks() {
	start 'archive: {enabled: true}'
	wait_for is_archived
	stored=$(tally --json blob put image blob | jq .revision)
	wait_for is_archived
	tally blob rm image
	wait_for is_archived
	stop_daemon
	transition GLACIER /journal/
	start 'archive: {enabled: true}'
	wait_for has_alarm archive_hole
	refused 1 "$cause" tally backup verify --archive --from $url
	tally set k later
	wait_for is_archived
	tally scrub || : # for its pass, which would collect the chunk
	tally scrub || :
	touch proxy/thawed
	has_blob "$stored"
}

test_a_cold_chunk_of_a_blob_is_lost_until_it_is_thawed() {
	use_s3_for_blobs
	start_daemon "$work/node"
	tally blob put image blob
	transition GLACIER "$hash"
	tally scrub | grep 'repaired 1' # from the cache
	transition GLACIER "$hash"
	rm -r node/data/blobs/cache/??
	tally gc
	wait_for has_alarm chunk_lost
	lacks_alarm bucket
	grep "$cause" node/log
	touch proxy/thawed
	stop_daemon # or else the next attempt is a minute away
	start_daemon "$work/node"
	wait_for has_copies 3
	rm -r proxy/thawed node/data/blobs/cache/??
	tally blob get image copy
	cmp blob copy
}

run_tests "$@"

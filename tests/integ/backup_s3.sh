#!/bin/sh
# SPDX-License-Identifier: Apache-2.0
# Backups in a real MinIO: chains, a server that is killed during an upload, and
# a rebuild from the bucket alone.
set -eu
. "${top_srcdir:?}/tests/lib/sh/common.sh"
. "$top_srcdir/tests/lib/sh/backup.sh"
. "$top_srcdir/tests/lib/sh/minio.sh"
use_socket # backups and recovery

url=s3://tally/site/one
export TALLY_BLOBS_SCRUB=0 # block_opens needs files that are not open

# start_with_bucket ATTEMPTS SETTINGS
start_with_bucket() {
	cat >"$work/conf.yaml" <<-END
		backup: {s3: "$url", key_file: $work/key, keep: 2, $2}
		s3: {endpoint: "$AWS_ENDPOINT_URL"}
	END
	AWS_ENDPOINT_URL='' AWS_MAX_ATTEMPTS=$1 start_daemon "$work/a" -c "$work/conf.yaml"
}

state_of() {
	http "backups/$1/status" | jq -r .state
}

has_finished() {
	[ "$(state_of "$1")" != running ]
}

count_chunks() {
	find "$work/minio/data/tally" -path '*/chunks/*' -name xl.meta | wc -l
}

is_uploading() {
	[ "$(count_chunks)" -gt "$chunks" ]
}

# Start a backup, and kill the server once it has stored a new chunk. The
# daemon cannot read the last chunk until then, so the upload cannot finish.
interrupt_upload() {
	for part in 1 2; do head -c 4M /dev/urandom >"$work/part$part"; done
	# shellcheck disable=SC2046 # hashes and files; the last is last in either order
	set -- "$1" $(cd "$work" && b2sum -l 256 part? | sort)
	cat "$work/$3" "$work/$5" >"$work/large"
	tally blob put large "$work/large"
	block_opens "$work/a/data/blobs/$(echo "$4" | sed 's|..|&/|')"
	chunks=$(count_chunks)
	id=$(tally backup new --async "$1")
	wait_for is_uploading
	kill_minio
	rm "$work/blocked"
}

take_a_chain() {
	avoid_midnight
	tally set k one
	full=$(tally backup new full)
	tally set k two
	child=$(tally backup new --incremental child)
	expect_equal "$(listed .location)" "$url,$url"
	expect_equal "$(manifest "$child" .parent)" "$full"
	expect_equal "$(ls "$work/a/data/backups")" ''
	expect_status 0 tally backup verify "$child"
	expect_status 0 tally backup drill
	data_of "$full" | tar xO "$full/manifest" >"$work/copy"
	s3_curl "tally/site/one/$full/manifest" | cmp - "$work/copy"
	start_restored --from "$url/$full" --encryption-key-file "$work/key"
	expect_equal "$(tally get k)" one
	stop_restored
}

survive_an_outage() {
	interrupt_upload lost
	wait_for has_finished "$id"
	expect_equal "$(state_of "$id")" failed
	tally set k three
	refused 0 "$url.*unreachable" tally backup list
	start_minio
	expect_equal "$(listed .state)" complete,complete,failed
	tally backup delete "$id"
}

resume_after_a_brief_outage() {
	interrupt_upload resumed
	start_minio
	wait_for has_finished "$id"
	expect_equal "$(state_of "$id")" complete
	expect_equal "$(listed .label)" full,child,resumed
	tally set k four
	tally backup new --incremental last
	expect_equal "$(listed .label)" full,resumed,last
	if s3_curl "tally/site/one/$child/manifest" -I >/dev/null 2>&1; then
		fail "an expired backup is still in the bucket"
	fi
}

rebuild() {
	rm -rf "$work/a"
	refuses_restore encrypted --from "$url"
	refuses_restore 'no backups' --from s3://tally/other
	start_restored --from "$url" --encryption-key-file "$work/key"
	expect_equal "$(tally get k)" four
	tally blob get large | cmp - "$work/large"
	stop_restored
}

backups_from_before_s3() {
	start_daemon "$work/b"
	tally set k local
	tally backup new local
	stop_daemon
	TALLY_BACKUP_S3=s3://tally/moved start_daemon "$work/b"
	tally set k remote
	tally backup new remote
	expect_equal "$(listed .label)" local,remote
	tally restore --from local --yes
	expect_equal "$(tally get k)" local
	stop_daemon
}

failed_schedule() {
	url=s3://late
	start_with_bucket 1 'schedule: 1s'
	wait_for has_alarm backup_failed
	s3_curl late -X PUT
	wait_for lacks_alarm backup_failed
	listed .state | grep -q complete
}

has_repeated_a_backup() {
	id=$(listed .id | sed 's/.*,//')
	[ "$(manifest "$id" '.revision > 0 and .added_bytes == 0')" = true ]
}

# Even an empty increment would have a parent.
an_unchanged_store_costs_only_a_manifest() {
	tally set k unchanged
	stop_daemon
	url=s3://tally/idle
	start_with_bucket 2 'schedule: 1s, full_every: 32'
	wait_for has_repeated_a_backup
	stop_daemon
	start_with_bucket 2 ''
	expect_equal "$(manifest latest .parent)" null
	tally backup verify latest
	tally backup drill
}

head -c 32 /dev/urandom >"$work/key"
start_minio
start_with_bucket 2 ''
take_a_chain
survive_an_outage
stop_daemon
start_with_bucket 100 ''
resume_after_a_brief_outage
stop_daemon
rebuild
backups_from_before_s3
failed_schedule
an_unchanged_store_costs_only_a_manifest
stop_daemon

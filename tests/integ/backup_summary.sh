#!/bin/sh
# SPDX-License-Identifier: Apache-2.0
# What the status and the list of backups show in a cluster.
set -eu
. "${top_srcdir:?}/tests/lib/sh/common.sh"
. "$top_srcdir/tests/lib/sh/cluster.sh"
use_socket # backups and recovery
require jq

shows_backup() { # N PATTERN
	on "$1" status | grep "^backup    $2"
}

test_directories() {
	start_node 1
	wait_for shows_backup 1 'none$'
	on 1 set k value
	first=$(on 1 backup create)
	on 1 backup create -t default
	shows_backup 1 "$first, .*s ago$"
	start_node 2 --join "$(peer 1)"
	second=$(on 2 backup create)
	wait_for shows_backup 1 "$second"
	on 2 backup delete "$second"
	for n in 1 2; do wait_for shows_backup $n "$first"; done
}

test_bucket() {
	. "$top_srcdir/tests/lib/sh/minio.sh"
	start_minio
	make_secret "$work/key"
	export TALLY_BACKUP_S3=s3://tally/production TALLY_BACKUP_KEY_FILE="$work/key" \
		TALLY_ARCHIVE_ENABLED=yes AWS_MAX_ATTEMPTS=1
	start_node 1
	on 1 key create ops >"$work/ops.key"
	id=$(on 1 backup create before-upgrade)
	for n in 2 3; do launch $n --join "$(peer 1)"; done
	wait_until_formed
	for n in 1 2 3; do wait_for at $n is_archived; done
	not grep alarm=backup_key "$work"/n?/log
	for n in 1 2 3; do wait_for shows_backup $n "$id"; done
	expect_status 0 on 2 backup list
	expect_match "^$id .* s3  *before-upgrade$"
	not grep -E '.{101}' "$work/out"
	on 2 backup list --long | grep " $TALLY_BACKUP_S3 "

	echo "a restart with another key, and without the bucket"
	crash 3
	kill_minio
	make_secret "$work/other"
	TALLY_BACKUP_KEY_FILE=$work/other start_node 3 --listen-public 127.0.0.1:0
	wait_for shows_backup 3 "$id"
	tally -u "http://$(at 3 listener public)" -k "$work/ops.key" status | grep "^backup    $id"
	use 1
	tally set k unarchived
	wait_for has_alarm backup_key
	wait_for status_is '[.reasons[] | select(.kind == "archive")] | length == 3'
	expect_status 0 tally status
	cat "$work/out"
	expect_equal "$(grep -c 'cannot archive' "$work/out")" 1
	expect_match 'Also on [^ ]+, [^ ]+;'
}

run_tests "$@"

#!/bin/sh
# SPDX-License-Identifier: Apache-2.0
# Incremental, tenant and encrypted backups on one node; the sources and filters
# of an offline restore; marks, drills, metrics and retention.
set -eu
. "${top_srcdir:?}/tests/lib/sh/common.sh"
. "$top_srcdir/tests/lib/sh/backup.sh"
use_socket # backups and recovery

dir=$work/a/data/backups

# restart SETTINGS: the contents of the backup section.
restart() {
	stop_daemon
	start_configured a "backup: {$1}"
}

# Start a node, and take the backups $full, $middle and $last.
make_chain() {
	start_daemon "$work/a"
	for key in app/a app/b apple old/x old/y deleted; do
		tally set "$key" "$key"
	done
	create_tenants shop
	tally -t shop set cart apples
	tally -t shop key create till >"$work/shop.key"
	tally key create other >/dev/null
	head -c 5000000 /dev/urandom >"$work/large"
	tally blob put app/large "$work/large"
	full=$(tally backup new --incremental first)
	expect_equal "$(manifest "$full" .parent)" null
	contents >"$work/at-full"

	tally delete deleted
	tally set app/a changed
	http 'fs/rename?from=old&to=new' -X POST
	tally blob put copy "$work/large"
	middle=$(tally backup new --incremental second)
	contents >"$work/at-middle"
	expect_equal "$(manifest "$middle" '[.parent, .added_bytes < 10000, .size > 5000000] | join(" ")')" \
		"$full true true"
	expect_equal "$(data_of "$middle" | wc -c)" "$(manifest "$middle" .size)"

	tally set deleted again
	echo small | tally blob put small -
	last=$(tally backup new --incremental third)
	contents >"$work/at-last"
	expect_equal "$(manifest "$last" .parent)" "$middle"
	expect_equal "$(manifest "$last" .state_hash)" "$(tally --json status | jq -r .state_hash)"
}

# restores_to STATE OPTION...
restores_to() {
	state=$1
	shift
	start_restored "$@"
	contents | cmp - "$work/at-$state"
	tally blob get app/large | cmp - "$work/large"
	[ "$state" != last ] || expect_equal "$(tally blob get small)" small
	stop_restored
}

test_sources() {
	make_chain
	restores_to middle --from "$dir/$middle/data"
	restores_to last --from latest
	data_of second >"$work/copy"
	restores_to middle --from - <"$work/copy"
	for source in "$last" third "$dir/$last" "$dir/" "$dir/latest" "$work/a/data"; do
		rm -rf "$work/volume"
		mkdir -p "$work/volume/lost+found"
		expect_status 0 tally --json restore --from "$source" -D "$work/volume"
		expect_equal "$(jq -r .state_hash "$work/out")" "$(manifest "$last" .state_hash)"
	done
	doctor_passes -D "$work/volume"
	refuses_restore 'standard input' --from - </dev/null
	mkdir "$work/empty"
	refuses_restore 'holds no backups' --from "$work/empty"
}

# A client that resumes a download must not get a part of another backup.
test_if_range() {
	make_chain
	data_of latest -r 0-9 -D "$work/headers" -o /dev/null
	grep -qi "^etag: \"$last\"" "$work/headers"
	grep -qi '^content-type: application/x-tar' "$work/headers"
	expect_equal "$(data_of latest -r 10-19 -H "If-Range: \"$last\"" | wc -c)" 10
	expect_equal "$(data_of latest -r 10-19 -H "If-Range: \"$middle\"" | wc -c)" "$(manifest "$last" .size)"
}

test_filters() {
	make_chain
	start_restored --from "$dir" -t shop
	expect_equal "$(contents -t shop)$(contents)" cart=apples
	expect_equal "$(tally key list | grep -c 'till\|other')" 1
	stop_restored
	start_restored --from "$last" app/
	expect_equal "$(tally ls -r / | xargs)" 'app/a app/b'
	expect_status 1 tally blob get app/large
	stop_restored
	start_restored --from "$last" /blobs/app/
	tally blob get app/large | cmp - "$work/large"
	expect_status 1 tally blob get small
	stop_restored
	refuses_restore 'no tenant "nobody"' --from "$dir" -t nobody
	refuses_restore 'at or below "none/"' --from "$dir" none/
}

test_tenant_backups() {
	make_chain
	expect_status 1 tally backup new -t nobody
	before=$(metric tally_backup_last_success_timestamp_seconds)
	base=$(tally backup new -t shop --incremental)
	tally -t shop set cart pears
	next=$(tally backup new -t shop --incremental)
	expect_equal "$(manifest "$next" '[.tenant, .parent] | join(" ")')" "shop $base"
	expect_equal "$(metric tally_backup_last_success_timestamp_seconds)" "$before"
	expect_equal "$(manifest latest .id)" "$last"
	expect_equal "$(http backups/latest -H 'X-Tally-Tenant: shop' | jq -r .id)" "$next"
	tally backup delete "$base"
	start_restored --from "$next"
	expect_equal "$(contents -t shop)$(contents)" cart=pears
	stop_restored
	# Without -t, a directory stands for its newest backup of all tenants.
	restores_to last --from "$dir"
	tally backup delete "$next"
}

test_latest_names_a_newer_backup_of_one_tenant() {
	make_chain
	create_tenants bar
	tally -t bar set drink tea
	tally -t bar key create owner --role admin >"$work/bar.key"
	all=$(tally backup new)
	newer=$(tally backup new -t shop)
	for command in 'backup show latest' 'backup verify latest' "backup download latest $work/file" \
		"backup show --from $dir" "backup verify --from $dir" 'restore --dry-run latest' \
		"restore --dry-run --from $dir" "restore --from $dir -D $work/b" \
		"restore --from latest -D $work/c"; do
		# shellcheck disable=SC2086 # a list of arguments
		expect_status 0 tally $command
		expect_err "warning: .*$newer.*\"shop\""
	done
	# Neither an ID nor a request within another tenant passes over it.
	for command in "backup download $all $work/file" '-t default restore --dry-run latest' \
		'get --at latest apple' "-k $work/bar.key get --at latest drink"; do
		# shellcheck disable=SC2086 # a list of arguments
		expect_status 0 tally $command
		not grep shop "$work/out" "$work/err"
	done
}

test_drill_and_marks() {
	make_chain
	expect_status 0 tally backup drill
	grep -q "$last" "$work/out"
	[ ! -e "$work/a/data/drill.tmp" ] || fail "the drill left files"
	expect_status 1 tally backup drill mistyped
	lacks_alarm drill_failed
	chunk=$(added_chunk "$middle" "$full")
	flip_at 20 "$dir/$chunk"
	refused 1 "$chunk.*corrupt" tally backup drill
	wait_for is_listed .state complete,corrupt,corrupt
	wait_for has_alarm backup_corrupt
	has_alarm drill_failed
	refused 0 "warning: .*$last" tally backup show latest
	refuses_restore corrupt --from "$dir/$last"
	restores_to full --from "$dir"

	before=$(metric tally_backup_last_success_timestamp_seconds)
	kill_daemon
	mkdir "$work/a/data/drill.tmp"
	start_daemon "$work/a"
	has_alarm drill_failed
	wait_for has_alarm backup_corrupt
	expect_equal "$(metric tally_backup_last_success_timestamp_seconds)" "$before"
	expect_equal "$(metric 'tally_backup_total{result="ok"}')" 3
	expect_equal "$(metric 'tally_backup_drills_total{result="ok"}')" 1
	expect_equal "$(metric 'tally_backup_drills_total{result="failed"}')" 2

	flip_at 20 "$dir/$chunk"
	expect_status 0 tally backup verify "$last"
	wait_for is_listed .state complete,complete,complete
	wait_for lacks_alarm backup_corrupt
	expect_status 0 tally backup drill third
	lacks_alarm drill_failed
}

test_a_corrupt_backup_is_no_parent_and_expires() {
	avoid_midnight
	make_chain
	rm "$dir/$(added_chunk "$middle" "$full")"
	expect_status 1 tally backup verify "$last"
	# Until the retention worker has marked $middle too, the next backup is a full one.
	wait_for is_listed .state complete,corrupt,corrupt
	fresh=$(tally backup new --incremental fresh)
	expect_equal "$(manifest "$fresh" .parent)" "$full"
	expect_equal "$(listed .state)" complete,corrupt,corrupt,complete

	restart 'keep: 1'
	tally backup new --incremental child
	tally backup delete "$full" # the first of its day
	expect_equal "$(listed .label)" child
	wait_for lacks_alarm backup_corrupt
	restores_to last --from child
	tally backup new -t shop tenant
	tally backup new whole
	expect_equal "$(listed .label)" child,tenant,whole
}

# check_encryption SETTING OPTION
check_encryption() {
	make_chain
	rm -r "$dir"
	tally backup accept
	head -c 32 /dev/urandom | base64 >"$work/right"
	head -c 32 /dev/urandom | base64 >"$work/wrong"
	restart "$1: $work/right, compression: 0"
	id=$(tally backup new --incremental)
	expect_equal "$(manifest "$id" '[.encrypted, .parent] | tostring')" '[true,null]'
	tally set app/secret "confidential $1"
	id=$(tally backup new --incremental)
	expect_equal "$(manifest "$id" .incremental)" true
	expect_status 0 tally backup drill
	if grep -raq 'confidential\|app/secret' "$dir"; then
		fail "an encrypted backup contains plaintext"
	fi
	expect_status 0 tally backup verify "$id"
	refuses_restore 'encrypted' --from "$dir"
	refuses_restore 'wrong' --from "$dir" "$2" "$work/wrong"
	contents >"$work/at-last"
	restores_to last --from "$dir" "$2" "$work/right"
	# A wrong key is not corruption.
	restart "$1: $work/wrong"
	expect_status 1 tally backup verify "$id"
	expect_equal "$(manifest "$id" .state)" unreadable
	has_alarm verify_failed
	restart "$1: $work/wrong, old_key_files: $work/right"
	expect_status 0 tally backup verify "$id"
	expect_equal "$(manifest "$(tally backup new --incremental)" .parent)" null
}

test_encryption_with_a_key() {
	check_encryption key_file --encryption-key-file
}

test_encryption_with_a_passphrase() {
	check_encryption passphrase_file --passphrase-file
}

test_compression_and_rate_limit() {
	make_secret key
	start_configured a "backup: {key_file: $work/key}"
	tally set app/secret confidential
	tally backup new
	create_tenants text
	yes compressible | head -c 500000 | tally -t text set k -
	# Encryption does not end by accident.
	restart ''
	refused 1 'this node has no key' tally backup new
	restart 'compression: 19, allow_plaintext: yes'
	expect_equal "$(manifest "$(tally backup new -t text)" '.size < 10000')" true
	restart 'compression: 0, rate_limit: 500K'
	yes compressible | head -c 500001 | tally -t text set k -
	start=$(date +%s%N)
	id=$(tally backup new -t text)
	[ $(($(date +%s%N) - start)) -ge 900000000 ] || fail "the rate limit was ignored"
	expect_equal "$(manifest "$id" '.size > 500000')" true
	if data_of "$id" | grep -aq 'app/secret'; then
		fail "the backup of one tenant contains another"
	fi
	expect_equal "$(data_of "$id" | grep -ac '^compressible$' | jq '. > 0')" true
	# Shutdown does not wait for a slow backup.
	restart 'rate_limit: 1'
	tally backup new --async
	stop_daemon
}

test_drill_restores_the_archive() {
	TALLY_ARCHIVE_ENABLED=yes start_daemon "$work/b"
	tally set k one
	revision=$(tally --json backup drill | jq .archive_revision)
	tally backup new
	tally set k two
	expect_status 0 tally --json backup drill
	expect_equal "$(jq .archive_revision "$work/out")" $((revision + 1))
	grep -q 'verified backup .*verified the archive' "$work/out"
	stop_daemon
}

# Each keeps its own latest backup, even if they start at the same moment.
test_two_clusters_in_one_location() {
	TALLY_BACKUP_DIR=$work/both start_daemon "$work/x"
	tally set k x
	TALLY_BACKUP_DIR=$work/both start_daemon "$work/y"
	tally set k y
	tally -s "$work/x/sock" backup new x >"$work/x/id" &
	own=$(tally backup new y)
	wait $!
	other=$(cat "$work/x/id")
	expect_equal "$(manifest "$own" .label),$(manifest "$other" .label)" y,x
	expect_equal "$(manifest latest .id)" "$own"
	flip_at 20 "$work/both/$(added_chunk "$other")"
	expect_status 1 tally backup verify "$other"
	has_alarm verify_failed
	tally backup delete "$other"
	lacks_alarm verify_failed
	stop_daemon
	use_daemon "$work/x"
	stop_daemon
}

test_unusable_location() {
	: >"$work/file"
	TALLY_BACKUP_DIR=$work/file/backups start_daemon "$work/c"
	tally set k v
	refused 1 'Not a directory' tally backup new
	rm "$work/file"
	expect_status 0 tally backup new
	stop_daemon
}

test_settings_are_checked() {
	for setting in 'schedule: often' 'schedule: 0 0 30 2 *' 's3: /tmp' \
		'key_file: /nonexistent' 'old_key_files: /nonexistent' 'dir: "s3://bucket"'; do
		echo "backup: {$setting}" >"$work/conf.yaml"
		expect_status 2 tallyd -D "$work/a/data" -c "$work/conf.yaml" --check-config
		expect_err "backup.${setting%%:*}"
	done
}

run_tests "$@"

#!/bin/sh
# SPDX-License-Identifier: Apache-2.0
# Timelines end after a rollback, but not because a copy of the cluster runs,
# and retention is safe from a clock that jumps.
set -eu
. "${top_srcdir:?}/tests/lib/sh/common.sh"
. "$top_srcdir/tests/lib/sh/backup.sh"
use_socket # backups and recovery
export TALLY_MIN_FREE_BYTES=1M

start() {
	start_configured "$1" 'backup: {dir: repo, keep: 2, max_age: 30d}' 'archive: {enabled: true}'
}

# timeline STATE
timeline() {
	tally --json backup status | jq -r ".locations[0].clusters[0].timelines[] |
		select(.state == \"$1\") | .timeline_id"
}

is_superseded() { [ "$(timeline superseded)" = "$old" ]; }

# restores VALUE OPTION...
restores() {
	value=$1
	shift
	start_restored --from repo "$@"
	prints "$value" tally get k
	stop_restored
}

# Leave a stopped node, and in `copy` its data from before the last write.
diverge() {
	start node
	tally set k first
	stop_daemon
	mkdir copy
	cp -a node/data copy
	start node
	tally set k second
	backup=$(tally backup create before)
	wait_for is_archived
	old=$(timeline live)
	stop_daemon
}

names_timeline() { tally status | tr -s '\n ' ' ' | grep "rolled_back.* --timeline $1"; }

refuses_writes() {
	http set --json '{"key": "k", "value": "lost"}' | grep 'rolled back.*tally backup accept'
}

# accept_rollback TIMELINE
accept_rollback() {
	wait_for names_timeline "$1"
	expect_status 2 tally status --check
	refuses_writes
	tally backup accept | grep accepted
	not has_alarm rolled_back
	wait_for tally status --check
}

test_a_rollback_is_reported_until_it_is_accepted() {
	diverge
	start copy
	refuses_writes # even before the alarm
	prints first tally get k
	wait_for has_alarm rolled_back
	refused 1 'rolled back' tally revert k --yes
	wait_for is_archived
	stop_daemon
	start copy
	refuses_writes
	accept_rollback "$old"
	prints first tally get k
	tally set k third
	stop_daemon
	start copy
	wait_for is_archived
	tally status --check
	tally backup accept | grep 'not rolled back'
}

test_a_repeated_rollback_leaves_the_choice_to_the_operator() {
	diverge
	cp -a copy snapshot
	for value in third fourth fifth; do
		rm -r copy
		cp -a snapshot copy
		start copy
		accept_rollback "$old"
		tally set k $value
		wait_for is_archived
		[ $value != fourth ] || for id in $(timeline superseded); do
			tally backup prune --from repo --timeline "$id" --yes
		done
		old=ID
		stop_daemon
	done
}

test_writes_do_not_hide_a_rollback_to_an_older_key() {
	make_secret old
	make_secret new
	set -- 'archive: {enabled: true}'
	start_configured node "backup: {dir: repo, key_file: $work/old}" "$@"
	tally set k first
	wait_for is_archived
	stop_daemon
	cp -a node copy
	start_configured node "backup: {dir: repo, key_file: $work/new}" "$@"
	for value in 1 2 3; do
		wait_for is_archived
		tally set k $value
	done
	wait_for is_archived
	old=$(timeline live)
	stop_daemon
	start_configured copy # as if the archive were unreachable
	for value in 4 5 6 7; do tally set k $value; done
	stop_daemon
	start_configured copy "backup: {dir: repo, key_file: $work/old}" "$@"
	accept_rollback "$old"
}

test_a_return_to_before_a_restore_is_reported() {
	diverge
	mkdir heir
	tally restore --from repo -D heir/data
	start heir
	tally set k third
	wait_for is_archived
	tally status --check
	heir=$(tally --json status | jq -r '.cluster_id[:8]')
	stop_daemon
	start node
	wait_for has_alarm rolled_back
	tally status | tr -s '\n ' ' ' | grep -e "--cluster $heir"
	refuses_writes
	tally backup accept
	stop_daemon
	start node
	tally scrub
	tally status --check
}

test_a_rollback_without_a_write_begins_a_timeline() {
	diverge
	start copy
	latest=$(tally backup create)
	wait_for is_archived
	accept_rollback "$old"
	prints "$old" timeline superseded
	prints "$latest" manifest latest .id
	restores first
	restores second --timeline "$old"
	restores second backup:before
	refuses_restore "timeline 12345678" --from repo --timeline 12345678
	tally archive cat >changes
	not grep second changes
	tally archive cat --timeline "$old" | grep second

	refused 1 'add --force' tally backup prune --from repo --timeline "$(timeline live)" --yes
	tally backup prune --from repo --timeline "$old" | grep 'would delete 1 backups'
	tally backup verify "$backup"
	tally backup prune --from repo --timeline "$old" --yes
	is_listed .id "$latest"
	tally scrub
	restores first
}

# Both timelines have that revision.
test_a_restored_cluster_inherits_the_timeline_that_it_came_from() {
	diverge
	start copy
	tally backup accept | grep accepted
	revision=$(tally --json set k third | jq .revision)
	wait_for is_archived
	live=$(timeline live)
	cluster=$(tally --json status | jq -r .cluster_id)
	stop_daemon
	for pair in "second:$old" "third:$live"; do
		mkdir "$pair"
		tally restore --from repo --cluster "$cluster" --timeline "${pair#*:}" -D "$pair/data"
		start "$pair"
		tally set k later
		prints "${pair%:*}" tally get --at "$revision" k
		wait_for is_archived
		tally status --check
		stop_daemon
	done
}

test_a_timeline_from_before_the_key_is_called_not_encrypted() {
	diverge
	make_secret key
	start_configured node "backup: {dir: repo, key_file: $work/key}" 'archive: {enabled: true}'
	tally set k third
	tally backup create
	wait_for is_archived
	tally status --check
	tally status | tr -s '\n ' ' ' | grep 'backup_plaintext.* 1 backups and 1 archive bases'
	key="--encryption-key-file $work/key"
	for command in list "show $backup" "list --from repo $key" "status --from repo $key" status; do
		# shellcheck disable=SC2086 # several words
		tally backup $command >shown
		grep 'not encrypted' shown
		not grep unreadable shown
	done
	grep "timeline $old: superseded, not encrypted" shown
	refused 1 "$backup is not encrypted.*tally backup status" tally backup verify "$backup"
	tally doctor | not grep unreadable

	# shellcheck disable=SC2046,SC2086 # several words
	restores second $key $(sed -n 's/.*with --from: //p' shown)
	eval "$(grep 'tally backup prune' shown) --yes"
	tally backup status | not grep 'not encrypted'
	tally scrub
	wait_for tally status --check
	wait_for lacks_alarm backup_plaintext
}

test_unencrypted_copies_expire_once_encrypted_ones_replace_them() {
	start_configured node 'backup: {dir: repo, compression: 0}' 'archive: {enabled: true}'
	wait_for is_archived
	tally set password swordfish
	plain=$(tally backup create)
	wait_for is_archived
	stop_daemon
	make_secret key
	start_configured node "backup: {dir: repo, key_file: $work/key, max_age: 1}" \
		'archive: {enabled: true, max_age: 1}'
	wait_for status_is 'any(.alarm_details[]; .message | test("1 backups and 0 archive bases"))'
	tally backup verify --from repo "$plain"
	tally backup create
	wait_for lacks_alarm backup_plaintext
	not grep -r swordfish repo
	tally backup verify --archive --encryption-key-file key
	tally status --check
}

test_latest_does_not_reach_back_before_a_rollback() {
	diverge
	start copy
	wait_for is_superseded
	refused 1 'before the rollback' tally restore latest
}

test_a_copy_does_not_replace_a_cluster_that_was_idle() {
	diverge
	start copy
	tally backup accept
	tally set k rehearsal
	for _ in 1 2 3; do
		tally backup create
	done
	wait_for is_archived
	stop_daemon

	start node
	wait_for has_alarm backup_collection
	tally set k real
	wait_for is_archived
	tally backup verify "$backup"
	refuses_restore "two copies.*--timeline $old" --from repo
	restores real --timeline "$old"
	expect_status 1 tally status --check
	tally backup status | grep "timeline .*: divergent,"
	eval "$(tally status | grep -o 'tally backup prune [^`]*' | head -n 1) --yes --force"
	tally scrub
	wait_for tally status --check
	restores real
}

is_ahead() {
	tally set k second && archive_is '.covered[:4] > (now | todate[:4])'
}

test_a_clock_that_jumps_ahead_expires_nothing() {
	require_no_sanitizers
	with_faults start node
	tally set k first
	first=$(tally backup create)
	wait_for is_archived
	tally scrub
	inject clock 40000000
	wait_for is_ahead
	tally backup create
	tally scrub
	stop_daemon
	with_faults start node
	tally scrub
	tally scrub
	tally backup verify "$first"
	restores first 1
}

# set_hour HOUR: of the day after tomorrow.
set_hour() {
	inject clock $((midnight + $1 * 3600 - $(date +%s)))
	wait_for is_at_hour "$1"
}

is_at_hour() {
	tally set k "$1" && archive_is ".covered[:13] == ($midnight + $1 * 3600 | todate[:13])"
}

test_the_schedule_does_not_repeat_a_run_that_has_expired() {
	require_no_sanitizers
	midnight=$((($(date +%s) / 86400 + 2) * 86400))
	set -- 'archive: {enabled: true}' 'backup: {keep: 2, schedule: "0 2 * * *"}'
	with_faults start_configured node "$1"
	set_hour 1
	tally backup create first
	stop_daemon
	with_faults start_configured node "$@"
	set_hour 3
	wait_for is_listed .label first,scheduled
	tally backup create second
	tally backup create third
	is_listed .label first,second,third

	# A node consults its schedule in the first second, as it does for expiry.
	stop_daemon
	with_faults start_configured node "$@"
	tally set timer 1 --ttl 2s
	wait_for not tally get timer
	is_listed .label first,second,third
	set_hour 27
	wait_for is_listed .label first,third,scheduled
}

test_the_backup_after_a_purge_is_a_full_one() {
	start_configured node 'backup: {compression: 0}'
	tally set password leaked-secret
	tally backup create
	tally set password changed
	tally history purge password --yes
	prints null manifest "$(tally backup create --incremental)" .parent
	prints true manifest "$(tally backup create --incremental)" .incremental
	data_of latest >latest.tar
	grep changed latest.tar
	not grep leaked-secret latest.tar
}

run_tests "$@"

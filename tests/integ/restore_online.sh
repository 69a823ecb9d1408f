#!/bin/sh
# SPDX-License-Identifier: Apache-2.0
# Online restore on a single node: sources, scopes, refusals, undo and crashes.
set -eu
. "${top_srcdir:?}/tests/lib/sh/common.sh"
use_socket # backups and recovery
require jq curl script python3

start_archiving() { # [SETTING]
	start_configured node 'min_free_bytes: 1M' "archive: {dir: $work/archive}" "$@"
}

state() {
	for tenant in default shop late; do
		for key in $(tally -t $tenant ls -r); do
			echo "$tenant $key $(tally -t $tenant get "$key")"
		done
		for key in $(tally -t $tenant blob ls -r); do
			echo "$tenant $key $(tally -t $tenant blob get "$key" | cksum)"
		done
	done
}

expect_state() {
	state | diff "$1" - || fail "the state differs from $1"
}

# refuses STATUS PATTERN OPTION...: the restore fails and changes nothing.
refuses() {
	was=$(revision) wanted=$1 pattern=$2
	shift 2
	refused "$wanted" "$pattern" tally restore "$@"
	[ "$(revision)" = "$was" ] || fail "a refused restore changed the store"
}

undo_to_new() {
	undo
	expect_state new
}

expect_no_leftovers() {
	stop_daemon
	doctor_passes -D node/data
	[ -z "$(ls -A tmp)$(find node/data -name 'restore.tmp*')" ] || fail "temporary files remain"
}

# Back up the state in the file `old`, and change it to that in `new`.
setup() {
	mkdir tmp
	export TMPDIR="$work/tmp"
	start_archiving
	create_tenants shop late filler
	head -c 4300000 /dev/urandom >big
	tally set app/a 1
	tally set app/b 2
	tally set other old
	tally -t shop set cart old
	tally blob put app/big big
	tally key create leaked >api-key
	state >old
	full=$(tally backup new)
	shop=$(tally backup new -t shop)
	old_revision=$(revision)
	old_time=$(date -u +%FT%T.%NZ)
	cp -r node/data/backups saved
	tally backup download "$full" full.tar

	tally set app/a changed
	tally delete app/b
	tally set app/c 3
	tally set other new
	tally -t shop set cart new
	tally -t late set key 1
	tally blob rm app/big
	tally key revoke "$(cat api-key)"
	state >new
}

test_a_dry_run_lists_the_changes() {
	was=$(revision)
	expect_status 0 tally restore "$full" app/ --dry-run
	expect_match '^source: cluster .* scope tenant default, path app, 2 entries$'
	sed -i '/^source: /d' out
	expect_out "change  app/a
add     app/b
remove  app/c
would restore $full: 1 added, 1 changed, 1 removed
API keys that are valid after the restore: 0
to do this: tally restore $full /keys/app/ --yes"
	[ "$(revision)" = "$was" ] || fail "a dry run changed the store"
}

test_refusals_change_nothing() {
	refuses 2 'was a preview' --from "$full"
	refuses 2 'is required' --yes
	refuses 1 'not found' --from 20000101T000000Z-000001 --yes
	refuses 1 "$(date -u +%Y-)" 2001-01-01T00:00:00Z --yes
	refuses 1 'at or below' "$full" /blobs/app/bi --yes
	refuses 1 'at or below' --from "$work/saved/$full" /keys/typo --yes
	refuses 1 'for blobs, write /blobs/app/big' --from full.tar app/big/ --yes
	refuses 1 'only tenant "shop"' --from "$shop" -t default --yes
	cp full.tar damaged.tar
	printf 'damage' | dd of=damaged.tar bs=1 seek=2000000 conv=notrunc
	refuses 1 'corrupt|hash' --from damaged.tar --yes
	[ "$(tally --json backup list | jq '.backups | length')" = 2 ] || fail "a refusal took a backup"
	expect_no_leftovers
}

# refuses_alike PATTERN OPTION...: the dry run and the restore both fail.
refuses_alike() {
	refuses 1 "$@" --dry-run
	refuses 1 "$@" --yes
}

test_a_dry_run_reports_a_lock() {
	tally lock app/c -- sh -c 'touch held; until [ -e release ]; do sleep 0.1; done' &
	holder=$!
	wait_for test -e held
	for source in "$full" full.tar "saved/$full" "archive $old_revision"; do
		wait_for is_archived
		# shellcheck disable=SC2086 # several words
		refuses_alike ' app/c is locked' --from $source
	done
	expect_status 0 tally restore --from full.tar --skip-conflicts --dry-run
	expect_match '^skipped conflict  app/c'
	touch release
	wait $holder
}

test_a_restore_warns_of_running_jobs() {
	tally lock app/a -- sh -c 'touch running; until [ -e finish ]; do sleep 0.1; done' &
	holder=$!
	wait_for test -e running
	for source in "$full" full.tar "archive $old_revision"; do
		wait_for is_archived
		# shellcheck disable=SC2086 # several words
		set -- --from $source
		for mode in --dry-run --yes; do
			expect_status 0 tally restore "$@" -t default $mode
			expect_match 'warning: .*tally lock list -t default' "$work/err"
		done
		undo_to_new
		expect_status 0 tally restore "$@" -t shop --dry-run --json
		expect_json 'has("warning") | not'
	done
	touch finish
	wait $holder
	expect_status 0 tally lock app/a -- tally restore "$full" --dry-run --json
	expect_json 'has("warning") | not'
}

test_a_dry_run_reports_a_lost_chunk() {
	before=$(revision)
	head -c 50000 /dev/urandom | tally blob put small -
	tally blob rm small
	wait_for is_archived
	stop_daemon
	find node/data/blobs -type f -size +40k -size -60k -delete
	start_archiving
	refuses_alike 'chunk of that version is lost' $((before + 1)) /blobs/small
}

test_everything_is_restored_in_one_revision() {
	was=$(revision)
	expect_status 0 tally restore --from "saved/$full" --yes
	grep -q 'not restored: 1 API keys' out || fail "the API key is not reported"
	[ "$(revision)" = $((was + 1)) ] || fail "the restore took several revisions"
	expect_state old
	if tally -k api-key get other; then fail "a revoked API key works again"; fi
	timeout 60 tally watch --from "$was" --limit 2 app/ >events
	grep -q 'delete.*app/c' events || fail "the watcher saw $(cat events)"
	undo_to_new
	# The restore is itself archived.
	wait_for is_archived
	expect_status 0 tally restore --from archive $((was + 1)) --yes
	expect_state old
	undo_to_new
	expect_no_leftovers
}

test_other_sources() {
	wait_for is_archived
	for source in "$full" "$old_time" "--from archive $old_revision" "--from saved" "--from -"; do
		# shellcheck disable=SC2086 # several words
		expect_status 0 tally restore $source --yes <full.tar
		expect_state old
		undo_to_new
	done
	http restore -d "{\"from\":\"$work/saved/$full\",\"dry_run\":true}" |
		jq -e '.added == 2 and .changed == 3 and .removed == 2'
	expect_no_leftovers
}

test_scopes() {
	sed 's/cart new/cart old/' new >expected
	for source in "$shop" "saved/$shop/data" "$full -t shop"; do
		# shellcheck disable=SC2086 # several words
		expect_status 0 tally restore --from $source --yes
		expect_state expected
		undo_to_new
	done
	expect_status 0 env TALLY_TENANT=shop tally restore --from saved/"$full" --yes
	expect_state expected
	undo_to_new
	tally set apple new
	expect_status 0 tally restore --from saved/"$full" /keys/app --yes
	[ "$(tally get app/a)$(tally get apple)" = 1new ] || fail "the path was taken for a prefix"
	tally delete apple
	undo_to_new
	expect_status 0 tally restore "$old_time" app/ --yes
	[ "$(tally get app/a)$(tally get other)" = 1new ] || fail "the prefix was not respected"
	undo_to_new
	expect_no_leftovers
}

test_repeating_a_restore_changes_nothing() {
	refuses 2 'was a preview' --from latest
	latest=$(tally backup new)
	for source in latest node/data/backups; do
		tally set other mistake
		for changed in 1 0; do
			expect_status 0 tally restore --from $source --yes
			expect_match "^restored $latest: 0 added, $changed changed"
			expect_state new
		done
	done
}

# Store more than one command can hold, and back it up as $filled.
fill_tenant() {
	for n in $(seq 20); do
		printf '{"key":"%s","value":"%s"}\n' "$n" "$(head -c 150000 /dev/urandom | base64 -w0)"
	done | tally -t filler load -
	filled=$(tally backup new -t filler)
}

restore_filler() {
	http restore -d "{\"from\":\"$work/node/data/backups/$filled\",\"yes\":true}"
}

is_staging() {
	http restore | grep -q '"comparing".*"done":[2-9]'
}

test_a_crash_leaves_the_old_or_the_new_state() {
	fill_tenant
	count=20
	while [ "$count" = 20 ]; do # until the crash precedes the commit
		tally -t filler restore 0 --yes
		restore_filler &
		client=$!
		while kill -0 $client && ! is_staging; do :; done
		kill_daemon
		if wait $client; then is_reported=true; else is_reported=false; fi
		start_archiving
		count=$(tally -t filler ls | wc -l)
		[ "$count" = 20 ] || [ "$count $is_reported" = '0 false' ] || fail "$count entries were restored"
	done
	restore_filler
	kill_daemon
	start_archiving
	[ "$(tally -t filler ls | wc -l)" = 20 ] || fail "an acknowledged restore was lost"
	expect_no_leftovers
}

# restore_while_writing TENANT: restore $filled while that tenant is written.
restore_while_writing() {
	tally -t filler restore 0 --yes
	rm -f stop
	until [ -e stop ]; do # curl repeats the request for each number
		http 'bump#[1-200]' -H "X-Tally-Tenant: $1" -d '{"key":"busy","value":1}' >/dev/null
	done &
	writer=$!
	wait_for tally -t "$1" get busy
	restore_filler >result || true
	touch stop
	wait $writer
}

test_only_writes_in_the_scope_hold_up_a_restore() {
	fill_tenant
	restore_while_writing shop
	[ "$(tally -t filler ls | wc -l)" = 20 ] || fail "$(cat result)"
	restore_while_writing filler
	if grep -q 'nothing was restored: clients have changed entries' result; then
		prints busy tally -t filler ls
	else # the writer has stalled for a whole attempt
		jq -e '.added == 20 and .removed == 1' result
	fi
}

test_a_restore_that_frees_space_works_on_a_full_store() {
	empty=$work/node/data/backups/$(tally backup new)
	fill_tenant
	stop_daemon
	start_archiving 'max_store_bytes: 2M'
	expect_status 1 tally set other full
	expect_status 0 tally restore --from "$empty" --yes
	tally set other mistake
	refuses_alike 'store full' --from "node/data/backups/$filled"
	refused 1 'store full' tally -t filler revert $(($(revision) - 1)) --yes
	expect_no_leftovers
}

test_without_history_only_saved_values_are_overwritten() {
	latest=$(tally backup new)
	tally set other mistake
	tally history limits --age off --yes
	refuses_alike 'history is turned off.*--saved' --from "$latest"
	saved=$(tally backup new)
	tally set app/a acknowledged
	refuses 1 'newer than the --saved' --from "$latest" --saved "$saved" --yes
	tally set other new
	tally set app/a changed
	saved=$(tally backup new)
	expect_status 0 tally -s "$TALLY_SOCKET" restore --from "$full" --saved "$saved" --yes
	expect_state old
	expect_match "^to undo this: tally restore $saved.*backup create -s "
	undo_to_new
	# Over HTTP, a path stands for both the keys and the blobs.
	tally blob put app/added new
	state >new
	http "restore?from=$full&prefix=app&saved=$(tally backup new)&yes=true" -X POST >result
	sh -ec "$(jq -r .undo result)"
	expect_state new
	expect_no_leftovers
}

test_a_backup_restores_what_the_history_has_purged() {
	tally history purge app/a --yes
	expect_status 0 tally restore "$full" --yes
	expect_state old
	undo_to_new
}

test_a_backup_restores_what_the_history_excludes() {
	tally history exclude app/a --yes
	refuses_alike 'app/a is excluded.*--saved' "$full"
	tally restore "$full" --skip-conflicts --yes
	prints changed tally get app/a
	prints old tally get other
	tally restore "$full" --saved "$(tally backup new)" --yes
	expect_state old
}

test_a_slow_restore_shows_progress_and_excludes_another() {
	tally history limits --age off --yes # so that it must read the backup
	saved=$(tally backup new)
	# shellcheck disable=SC2046 # several files
	block_opens $(find node/data/backups -path '*/chunks/*' -type f)
	script -qefc "tally restore --from $full --saved $saved --dry-run" terminal </dev/null >/dev/null &
	client=$!
	wait_for grep -q 'restore: reading the source' terminal
	refuses 1 'already running' --from "$shop" --yes
	rm blocked
	wait $client || fail "$(cat terminal)"
	expect_no_leftovers
}

test_a_slow_verification_shows_progress() {
	pause_process "$daemon_pid"
	script -qefc "tally backup verify $full" verifying </dev/null >/dev/null &
	client=$!
	wait_for grep -q 'backup verify: waiting for the node' verifying
	kill -CONT "$daemon_pid"
	wait $client || fail "$(cat verifying)"
}

test_value_above_the_present_limit_is_restored() {
	stop_daemon
	start_archiving 'max_value_size: 1M'
	head -c 1048576 /dev/urandom >mib
	tally set large - <mib
	id=$(tally backup create)
	tally delete large
	stop_daemon
	start_archiving
	refused 1 max_value_size tally set other - <mib
	tally restore --from "$id" --yes
	tally get large | cmp - mib
}

test_the_valid_api_keys_are_listed() {
	tally -t shop key create till
	tally key create paused >paused.key
	tally key disable "$(cat paused.key)"
	for point in "$old_revision" full.tar; do
		expect_status 0 tally restore "$point" --dry-run
		expect_match '^API keys that are valid after the restore: 1$'
		expect_match '^[0-9a-f]{16} +shop +readwrite +till$'
	done
	expect_status 0 tally --json restore full.tar -t late --yes
	expect_json '.api_keys == []'
	# An offline restore revives the API key that has been revoked since.
	expect_status 0 tally restore full.tar -D offline --dry-run
	expect_match '^would restore '
	expect_match '^[0-9a-f]{16} +default +readwrite +leaked$'
	[ ! -e offline ] || fail "a dry run created the directory"
	expect_status 0 tally --json restore full.tar -D offline
	expect_json '[.api_keys[].name] == ["leaked"]'
	expect_no_leftovers
}

test_missing_topics_are_reported() {
	for topic in kept lost; do tally -t shop publish "$topic" one; done
	tally publish lost one
	tally backup download "$(tally backup new)" topics.tar
	tally -t shop topic delete lost
	tally topic delete lost
	expect_status 0 tally restore topics.tar --dry-run
	expect_match '^not restored: 2 topics; .* --data-dir'
	expect_status 0 tally --json restore topics.tar -t shop --yes
	expect_json '.topics_not_restored == 1'
	expect_status 0 tally --json restore topics.tar app --dry-run
	expect_json '.topics_not_restored == 0'
}

test_another_tenant_of_the_same_name_is_not_filled() {
	tally tenant delete shop --yes
	wait_for tally tenant create shop
	for point in "$full" "$shop" full.tar "$old_revision"; do
		refuses_alike 'tenant "shop" .* is not the tenant of that name.*--force' "$point"
	done
	tally restore "$full" -t default --yes
	prints '' tally -t shop ls
	tally restore "$shop" --force --yes
	prints old tally -t shop get cart
}

test_a_tenant_that_a_restore_has_created_is_the_same() {
	tally tenant delete shop --yes
	wait_for tally restore "$shop" --yes
	tally -t shop set cart spoiled
	tally restore full.tar --yes
	prints old tally -t shop get cart
}

run_tests "$@"

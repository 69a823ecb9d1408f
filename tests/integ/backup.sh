#!/bin/sh
# SPDX-License-Identifier: Apache-2.0
# Online backups: concurrent writes, verification, corruption, restore,
# retention, and crashes during a backup.
set -eu
. "${top_srcdir:?}/tests/lib/sh/common.sh"
use_socket # backups and recovery

require jq

setup() {
	start_daemon "$work/a"
}

has_many() {
	[ "$(tally ls -r slot/ --limit 300 | wc -l)" -ge 200 ]
}

# Create a backup; sets $id, and writes $data and $work/manifest.
take() {
	expect_status 0 tally backup new "$1"
	id=$(cat "$work/out")
	data=$work/data
	tally backup download "$id" "$data.$id"
	mv "$data.$id" "$data"
	tally --json backup show "$id" >"$work/manifest"
}

second_is_refused() {
	curl -sS --unix-socket "$TALLY_SOCKET" -w '%{http_code} ' \
		-o "$work/first" -d '{"async":true}' \
		http://tally/db/api/v1/backups \
		--next --unix-socket "$TALLY_SOCKET" -w '%{http_code}' \
		-o "$work/second" -d '{"async":true}' \
		http://tally/db/api/v1/backups >"$work/codes"
	[ "$(cat "$work/codes")" = '202 503' ]
}

back_up_while_writing() {
	start_writers 1 3
	wait_for has_many
	take busy
	expect_status 0 tally backup verify "$id"
	# A concurrent backup is rejected.
	wait_for second_is_refused
	grep -q TALLY_EBUSY "$work/second" || fail "$(cat "$work/second")"
	stop_writers
}

# An expired key is hidden at once, but counts until it has been deleted.
nothing_expires() {
	[ -z "$(tally ls -r brief/)" ] &&
		tally --json limits | grep -q "\"entries\":$(tally ls -r | wc -l),"
}

check_tar_file() {
	wait_for nothing_expires
	take quiet
	expect_status 0 tar tf "$data"
	grep -qx manifest.json "$work/out" || fail "tar sees $(cat "$work/out")"
	mkdir "$work/x"
	tar xf "$data" -C "$work/x"
	while read -r f; do
		[ -e "$work/x/$f" ] || fail "tar did not extract $f"
	done <"$work/out"
	http "backups/$id/data" -o "$work/copy"
	cmp "$work/copy" "$data" || fail "data over HTTP differs"
	http backups/latest/data -o "$work/piece" -H 'Range: bytes=100-199'
	tail -c +101 "$data" | head -c 100 | cmp - "$work/piece" ||
		fail "a range of data differs"
	[ "$(jq -r .sha256 "$work/manifest")  -" = "$(sha256sum <"$data")" ] ||
		fail "the checksum differs from the manifest"
	[ "$(jq -r .size "$work/manifest")" -eq "$(stat -c %s "$data")" ] ||
		fail "size differs from the manifest"
	[ "$(jq -r .state_hash "$work/manifest")" = "$(status_of .state_hash)" ] ||
		fail "the backup has another state hash"
}

# restore_to DIR FILE
restore_to() {
	mkdir -p "$work/$1"
	expect_status 0 tally restore --from "$2" --data-dir "$work/$1/data"
}

check_restore() {
	old_revision=$(status_of .revision)
	old_hash=$(status_of .state_hash)
	tally ls -r / --limit 100000 >"$work/old"
	tally get slot/0/1 >"$work/old-value" || :
	stop_daemon
	# For a service that is not root. root_links.sh covers a root that may not mount.
	if [ "$(id -u)" -eq 0 ] && unshare --mount true; then
		mkdir -p "$work/service/data"
		chown nobody "$work/service/data"
		restore_to service "$work/copy"
		[ -z "$(find "$work/service/data" -user root)" ] ||
			fail "the service cannot open what was restored"
	fi
	restore_to r "$work/copy"
	start_daemon "$work/r"
	[ "$(status_of .state_hash)" = "$old_hash" ] || fail "restored state hash differs"
	tally ls -r / --limit 100000 | cmp - "$work/old" ||
		fail "restored keys differ"
	tally get slot/0/1 >"$work/new-value" || :
	cmp "$work/new-value" "$work/old-value" || fail "restored value differs"
	[ "$(status_of .revision)" -gt "$old_revision" ] ||
		fail "the revision went from $old_revision to $(status_of .revision)"
	# The restored node accepts writes and survives a crash.
	tally set after restore
	tally limits >/dev/null # commits the store
	take_hash=$(status_of .state_hash)
	kill_daemon
	start_daemon "$work/r"
	[ "$(status_of .state_hash)" = "$take_hash" ] || fail "a restart changed the state"
	expect_status 0 tally get after
	stop_daemon
}

test_a_backup_of_a_busy_store_restores() {
	back_up_while_writing
	check_tar_file
	check_restore
}

# expect_corrupt PART COMMAND...: after COMMAND modifies a copy, a restore must
# fail and name PART.
expect_corrupt() {
	corrupt_part=$1
	shift
	cp "$work/copy" "$work/corrupt"
	"$@" "$work/corrupt"
	expect_status 1 tally restore --from "$work/corrupt" \
		--data-dir "$work/never"
	expect_err "$corrupt_part"
	[ ! -e "$work/never/state" ] || fail "a corrupt backup was restored"
}

test_corruption_of_any_part_is_detected() {
	seq 300 | sed 's/.*/{"key":"k&","value":"&"}/' | tally load
	seq 1000 | tally blob put blob
	take intact
	cp "$data" "$work/copy"
	size=$(stat -c %s "$work/copy")
	python3 -c 'import sys, tarfile
for m in tarfile.open(sys.argv[1]):
    if m.name != "manifest.json":  # a summary for people
        print(m.name, m.offset_data, m.size // 2)' "$work/copy" >"$work/parts"
	[ "$(wc -l <"$work/parts")" -ge 3 ] || fail "too few members: $(cat "$work/parts")"
	while read -r name start middle; do
		expect_corrupt "$name" flip_at $((start + middle))
		flip_at "$middle" "$work/a/data/backups/$name"
		refused 1 "$name" tally backup verify "$id"
		flip_at "$middle" "$work/a/data/backups/$name"
		expect_status 0 tally backup verify "$id"
	done <"$work/parts"
	expect_corrupt . truncate -s $((size / 2))
	expect_corrupt . truncate -s $((size - 1))
	expect_corrupt . truncate -s 0
}

is_held() {
	! tally lock held -n -- true
}

test_locks_are_left_out() {
	tally lock held -- sleep 1000 &
	holder=$!
	track "$holder"
	wait_for is_held
	take locked
	end_process TERM "$holder"
	expect_status 0 tally restore --from "$data" --data-dir "$work/locked"
}

test_delete_and_retention() {
	avoid_midnight
	tally set k v
	take unwanted
	expect_status 0 tally backup delete "$id"
	[ ! -e "$work/a/data/backups/$id" ] || fail "the deleted backup still exists"
	expect_status 1 tally backup verify "$id"
	stop_daemon
	start_configured a 'backup: {keep: 2}'
	take k1
	take k2
	take k3
	take k4
	tally --json backup list >"$work/list"
	prints k1,k3,k4 jq -r '[.backups[].label] | join(",")' "$work/list"
	stop_daemon
}

# Without readers, store commits are delayed; backups must still be current.
test_a_backup_has_the_latest_write() {
	for i in 1 2 3; do
		tally set "latest/$i" "$i"
		take newest
		cp "$data" "$work/latest$i"
	done
	stop_daemon
	for i in 1 2 3; do
		restore_to "l$i" "$work/latest$i"
		start_daemon "$work/l$i"
		prints "$i" tally get "latest/$i"
		stop_daemon
	done
}

backup_began() {
	tally --json backup list | grep -q '"state":"running","label":"","entries_done":[1-9]'
}

test_an_interrupted_backup_is_not_complete() {
	tally set k v
	take complete
	stop_daemon
	export TALLY_BACKUP_RATE_LIMIT=1M # no backup can finish before the kill
	start_daemon "$work/a"
	before=$(tally backup list | grep -c ' complete ')
	for i in $(seq 40); do
		head -c 700000 /dev/urandom | tally set "big/$i" -
	done
	kills=0
	while [ "$kills" -lt 4 ]; do
		http backups -d '{"async":true}'
		wait_for backup_began
		kill_daemon
		kills=$((kills + 1))
		[ "$kills" -lt 4 ] || unset TALLY_BACKUP_RATE_LIMIT
		start_daemon "$work/a"
	done
	tally backup list | grep ' complete ' >"$work/list"
	[ "$(wc -l <"$work/list")" -eq "$before" ] ||
		fail "a killed backup looks complete: $(cat "$work/list")"
	while read -r id _; do
		expect_status 0 tally backup verify "$id"
	done <"$work/list"
	stop_daemon
}

run_tests "$@"

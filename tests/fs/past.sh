#!/bin/bash
# SPDX-License-Identifier: Apache-2.0
# Past states: history/ and backups/ID/tree in the mount, and the commands
# get --at, history and backup diff.
set -eu
. "${top_srcdir:?}/tests/lib/sh/mount.sh"
require jq curl getfattr setfattr

# describe DIR: everything that a past state must preserve.
describe() (
	cd "$1"
	find keys blobs -mindepth 1 -printf '%p %y %m %U %G %T@ %l\n' | sort
	find keys blobs -type f -exec cksum {} + | sort
	getfattr -d keys/app/host
)

open_points() {
	find "/proc/$daemon_pid/fd" -lname '*/past.tmp/*data.mdb*' -exec stat -Lc %i {} + |
		sort -u | wc -l
}
is_bounded() { [ "$(open_points)" -eq 4 ]; }

archive_bytes() {
	wait_for is_archived >&2
	find "$work/archive" -type f -printf '%s\n' | jq -s add
}

is_unreadable() { ! tally backup diff "$old" "$new"; }

# The state that the tests look back to is revision $first, time $time and backup $old.
setup() {
	export TALLY_ARCHIVE_DIR=$work/archive
	[ "$(id -u)" -ne 0 ] || export TALLY_BACKUP_GROUP=1001
	start_daemon "$work/node"
	wait_for tally archive verify
	start_shared_mount mnt
	k=$mnt/keys h=$mnt/history

	mkdir -p "$k/app/sub" "$k/empty"
	mkdir -m 700 "$k/private"
	echo one >"$k/app/host"
	setfattr -n user.note -v first "$k/app/host"
	echo hidden >"$k/private/file"
	install -m 600 <(echo secret) "$k/secret"
	: >"$k/app/sub/a b%"
	ln -s host "$k/app/link"
	mkfifo "$k/fifo"
	head -c 4300000 /dev/urandom >"$work/big"
	cp "$work/big" "$mnt/blobs/big"
	create_tenants other
	tally -t other set theirs 1
	describe "$mnt" >"$work/then"
	first=$(revision)
	time=$(date +%Y-%m-%dT%H:%M:%S.%N%:z)
	old=$(tally backup create)

	echo two >"$k/app/host"
	second=$(revision)
	rm -r "$k/app" "$mnt/blobs/big"
	chmod 644 "$k/secret"
	echo new >"$k/added"
}

test_appends_across_a_chunk_boundary_archive_only_the_new_bytes() {
	head -c 4192000 "$work/big" | tee "$work/log.0" >"$mnt/blobs/log"
	bytes=$(archive_bytes) versions=()
	for i in 1 2 3 4 5; do
		head -c 1000 /dev/urandom | tee -a "$mnt/blobs/log" | cat "$work/log.$((i - 1))" - >"$work/log.$i"
		versions[i]=$(revision)
	done
	(($(archive_bytes) - bytes < 10000)) || fail "5000 bytes took $(($(archive_bytes) - bytes))"
	for i in 2 5; do cmp "$work/log.$i" "$h/${versions[i]}/blobs/log"; done
	rm "$mnt/blobs/log"
	tally history limits --age 0 --yes >/dev/null
	on_socket start_mount rebuilt
	for i in 2 5; do cmp "$work/log.$i" "$mnt/history/${versions[i]}/blobs/log"; done
}

test_every_name_of_a_state_shows_the_same_read_only_tree() {
	on_socket start_shared_mount admin # for backups/, while $h has an API key
	for past in "$h/$first" "$h/$time" "$mnt/backups/$old/tree"; do
		describe "$past" | diff "$work/then" - || fail "$past differs"
		cmp -i 4194000 "$work/big" "$past/blobs/big" || fail "a seek in $past"
		expect_errno ENOENT cat "$past/keys/added"
		expect_errno ENOENT cat "$past/keys/theirs"
		expect_errno EROFS tee "$past/keys/app/host" </dev/null
		expect_errno EROFS mkdir "$past/keys/app/dir"
		expect_errno EROFS rm "$past/keys/app/host"
		expect_errno EROFS chmod 777 "$past/keys/app/host"
		expect_errno EROFS mv "$past/keys/app/host" "$past/keys/app/moved"
		if [ "$(id -u)" -eq 0 ]; then
			as=(setpriv --reuid 1001 --regid 1001 --clear-groups)
			expect_status 0 "${as[@]}" cat "$past/keys/app/host"
			expect_errno EACCES "${as[@]}" cat "$past/keys/secret"
			expect_errno EACCES "${as[@]}" cat "$past/keys/private/file"
		fi
	done
	if [ "$(id -u)" -eq 0 ]; then # as in the CLI, backup.group verifies but does not download
		expect_status 0 "${as[@]}" cat "$mnt/backups/$old/verify"
		not "${as[@]}" cat "$mnt/backups/$old/data"
		not setpriv --reuid 1002 --regid 1002 --clear-groups cat "$mnt/backups/$old/verify"
	fi
	expect_value "$h/$second/keys/app/link" two
	[ "$(ls "$h")$(find "$mnt/backups" -name tree)" = README ] || fail "a point is listed"
	for name in .git 99999999 99999999999999999999999 2001-01-01T00:00:00Z 2200-01-01T00:00:00Z; do
		expect_errno ENOENT ls "$h/$name"
	done
	grep -q 'history covers ' "$h/../ctl/last_error" || fail "$(cat "$h/../ctl/last_error")"
}

test_get_and_history_read_the_past() {
	[ "$(tally get --at "$first" app/host)" = one ] || fail "get --at"
	[ "$(tally get --at "$time" app/host)" = one ] || fail "get --at"
	expect_status 1 tally get --at "$first" added
	expect_status 1 tally get --at 99999999 added
	expect_err 'history covers '
	expect_status 2 tally get --at 1 --at "$time" added
	expect_status 0 tally history --all app/host
	[ "$(cut -d' ' -f3 "$work/out" | uniq | xargs)" = 'put attr put delete' ] || fail "$(cat "$work/out")"
	grep -q "^$second 2.*Z put $(id -un)@host app/host\$" "$work/out" ||
		fail "$(cat "$work/out")"
	[ "$(tally history --all --after "$second" app/host | wc -l)" -eq 1 ] || fail "history --after"
	tally history --all /blobs/big | grep -q delete || fail "history of a blob"
	[ -z "$(tally -t other history app/host)" ] || fail "history of another tenant"
	ctl history "app/host --all --until $first" | jq -e '.versions[0].op == "put"'
	ctl diff "$first app/host" | jq -r '.changes[].patch' | grep -qx -- -one || fail "ctl/diff"
}

test_backups_are_compared() {
	on_socket start_mount admin
	seq -f '{"key":"many/%g","value":"v"}' 1080 | tally load >/dev/null
	new=$(tally backup create --incremental)
	diff -r -x fifo "$mnt/backups/latest/tree/keys" "$k" || fail "the latest backup differs"
	expect_status 0 tally backup diff "$old" latest
	[ "$(grep -c '^A many/.' "$work/out")" -eq 1080 ] || fail "a page of the diff is missing"
	grep -v ' many/' "$work/out" | diff - <(
		printf '%s\n' 'A added' 'D app/' 'D app/host' 'D app/link' \
			'D app/sub/' 'D app/sub/a b%' 'M secret' 'D /blobs/big'
	) || fail "wrong differences"
	[ -z "$(tally backup diff "$new" "$new")$(tally -t other backup diff "$old" "$new")" ] ||
		fail "differences between equal states"
	expect_status 1 tally backup diff "$old" nonesuch
}

test_files_are_copied_back() {
	cp -a "$h/$first/keys/app" "$k/"
	diff -r "$h/$first/keys/app" "$k/app" || fail "the copy differs"
}

test_removal_of_a_backup_does_not_enter_its_tree() {
	on_socket start_mount admin
	new=$(tally backup create --incremental)
	tally backup diff "$old" "$new" >/dev/null
	rm -r "$mnt/backups/$new"
	wait_for is_unreadable
	stop_mount
}

test_tenants_and_prefixes_limit_the_past() {
	on_socket start_mount other -o tenant=other
	[ "$(ls "$mnt/history/$first/keys")" = theirs ] || fail "wrong tenant in history/"
	[ "$(ls "$mnt/backups/$old/tree/keys")" = theirs ] || fail "wrong tenant in a backup"
	stop_mount
	umask 077
	tally key create --prefix app/ reader >"$work/key"
	start_mount scoped -o "keyfile=$work/key"
	[ "$(ls "$mnt/history/$first/keys")" = app ] || fail "names outside the prefix"
	expect_value "$mnt/history/$first/keys/app/host" one
	expect_status 1 cat "$mnt/history/$first/keys/secret"
	stop_mount
	expect_status 1 tally -k "$work/key" get --at "$first" secret
	expect_status 1 tally -k "$work/key" history secret
	tally -k "$work/key" set app/host three
	tally history --all app/host | tail -n 1 | grep -q " put $(id -un)@reader " ||
		fail "the author is missing"
	tally -t other key create neighbor >"$work/key"
	expect_status 0 tally -k "$work/key" get --at "$first" theirs
	expect_status 1 tally -k "$work/key" get --at "$first" app/host
}

test_archive_shows_the_same_states_to_administrators_without_the_history() {
	(umask 077 && tally -t other key create neighbor >"$work/key")
	wait_for is_archived
	tally history limits --age 0 --yes >/dev/null
	expect_status 1 tally -k "$work/key" get --at "$first" theirs
	on_socket start_mount rebuilt
	h=$mnt/history
	for past in "$h/$first" "$h/$time" "$h/$old"; do
		describe "$past" | diff "$work/then" - || fail "the rebuilt $past differs"
	done
	on_socket tally blob export --at "$first" "$work/export"
	cmp "$work/big" "$work/export/big"
	expect_errno ENOENT ls "$h/2001-01-01T00:00:00Z"
	grep -q 'available: ' "$mnt/ctl/last_error" || fail "$(cat "$mnt/ctl/last_error")"
}

test_rebuilt_points_are_bounded_and_open_files_outlive_them() {
	on_socket start_mount admin
	h=$mnt/history
	wait_for is_archived
	tally history limits --age 0 --yes >/dev/null
	exec 3<"$h/$second/keys/secret"
	for r in $(seq $((first - 5)) $((first - 1))); do
		ls "$h/$r/keys" >/dev/null
	done
	wait_for is_bounded
	kill -KILL "$(pgrep -P "$mount_pid")"
	wait_for grep -q 'open_files=1 lost=0' "$mnt.fs/log"
	[ "$(cat <&3)" = secret ] || fail "an open file was lost"
	exec 3<&-
	stop_mount
	stop_daemon
	[ ! -e "$work/node/past.tmp" ] || fail "a scratch directory remains"
}

run_tests "$@"

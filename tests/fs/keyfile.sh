#!/bin/bash
# SPDX-License-Identifier: Apache-2.0
# A mount with an API key is limited by the key's role, tenant and prefix.
set -eu
# shellcheck source=tests/lib/sh/mount.sh
. "${top_srcdir:?}/tests/lib/sh/mount.sh"
require jq

setup() {
	start_daemon "$work/node"
	start_mount all
	all=$mnt/keys
	mkdir -p "$all/app/conf" "$all/apple" "$all/other" "$all/deep/er/down"
	for f in app/f apple/f other/f deep/er/down/f deep/f dot; do echo "$f" >"$all/$f"; done
	create_tenants shop
}

# create_key NAME [OPTION...]: save a new API key in $work/NAME.key.
create_key() {
	(umask 077 && tally key create "${@:2}" "$1" >"$work/$1.key")
}

# mount_with_key NAME [OPTION...]: mount with such a key on $mnt.
mount_with_key() {
	create_key "$@"
	start_mount "$1" -o "keyfile=$work/$1.key"
}

has_mode() { [ "$(stat -c %a "$1")" = "$2" ]; }

test_prefix_shows_only_its_ancestors_and_what_is_below_it() {
	mount_with_key app --prefix app/
	app=$mnt/keys
	[ "$(cd "$app" && find . | sort | tr '\n' ' ')" = '. ./app ./app/conf ./app/f ' ] ||
		fail "$(find "$app")"
	[ "$(cat "$app/app/f")" = app/f ] || fail "cannot read within the prefix"
	echo new >"$app/app/n"
	mv "$app/app/n" "$app/app/conf/n"
	[ "$(cat "$all/app/conf/n")" = new ] || fail "cannot write within the prefix"
	wait_for grep -q 'caching' "$mnt.fs/log"
	[ "$(cat "$app/app/f")" = app/f ]
	echo changed >"$all/app/f"
	wait_for has_content "$app/app/f" changed
	chmod 711 "$all/app"
	wait_for has_mode "$app/app" 711
	for f in other/f apple/f dot new; do
		! cat "$app/$f" 2>"$work/err" || fail "read $f outside the prefix"
		! (echo x >"$app/$f") 2>"$work/err" || fail "wrote $f outside the prefix"
		grep -q 'Operation not permitted' "$work/err" || fail "$(cat "$work/err")"
	done
}

test_prefix_need_not_end_at_a_slash() {
	mount_with_key ap --prefix ap
	[ "$(cd "$mnt/keys" && echo *)" = 'app apple' ] || fail "$(cd "$mnt/keys" && echo *)"
}

test_prefix_may_be_several_directories_deep() {
	mount_with_key deep --prefix deep/er/down/
	[ "$(cd "$mnt/keys" && find . -type f)" = ./deep/er/down/f ] || fail "$(find "$mnt/keys")"
}

test_key_can_create_the_directory_that_its_prefix_names() {
	mount_with_key new --prefix new/
	mkdir "$mnt/keys/new" "$mnt/blobs/new"
	echo x >"$mnt/keys/new/f"
	! mkdir "$mnt/keys/newer" 2>/dev/null || fail "another directory was made"
}

test_advice_for_a_missing_subdir_works_without_the_parent_of_the_prefix() {
	create_key nested --prefix a/b/
	for subdir in keys/a/b blobs/a/b cache/a/b/c/d; do
		options=keyfile=$work/nested.key,subdir=$subdir
		expect_status 1 tallyfs -o "$options" "$TALLY_SOCKET" "$(mktemp -d -p "$work")"
		expect_err "tally mkdir /$subdir"
		tally -k "$work/nested.key" mkdir "/$subdir"
		start_mount "nested-${subdir%%/*}" -o "$options"
		echo x >"$mnt/f"
		has_content "$all/../$subdir/f" x
	done
}

test_watch_outside_the_prefix_ends_with_an_error() {
	mount_with_key app --prefix app/
	timeout 30 cat "$mnt/watch/other" >"$work/out" || fail "cat watch/other: $?"
	grep -q 'TALLY_EPERM\|prefix' "$work/out" || fail "$(cat "$work/out")"
}

test_read_only_key_cannot_write() {
	mount_with_key reader --role readonly
	[ "$(cat "$mnt/keys/other/f")" = other/f ] || fail "a readonly key cannot read"
	! (echo x >"$mnt/keys/other/f") 2>/dev/null || fail "a readonly key can write"
}

test_locks_conflict_with_those_of_other_mounts_also_after_a_rename() {
	mount_with_key app --prefix app/
	app=$mnt/keys
	exec 5<>"$app/app/f"
	flock -n 5 || fail "no lock with a prefix"
	expect_status 1 flock -n "$all/app/f" true
	flock -u 5
	mv "$all/app/f" "$all/app/conf/f"
	flock -n 5 || fail "no lock of a file that another mount renamed"
	expect_status 1 flock -n "$all/app/conf/f" true
	flock -u 5
	exec 5>&-

	mkdir "$app/../cache/app"
	echo x >"$app/../cache/app/f"
	flock -n "$app/../cache/app/f" true || fail "no lock in the cache"
}

post() { # KEY ROUTE [BODY]
	with_key "$(cat "$work/$1.key")" request "$2" -d "${3-}"
}

test_key_cannot_lock_a_file_of_another_tenant_or_outside_its_prefix() {
	create_key app --prefix app/
	create_key shop -t shop
	ino=$(stat -c %i "$all/dot")
	for k in shop app; do
		post $k lock/open '{"ttl":5}'
		post $k "fs/lock?session=$(jq -r .session out)&ino=$ino"
		expect_match TALLY_EPERM
	done
	flock -n "$all/dot" true || fail "the file was locked by inode number"
}

test_key_cannot_end_or_renew_the_session_of_another_key() {
	mount_with_key app --prefix app/
	app=$mnt/keys
	create_key writer
	exec 5<>"$app/app/f"
	flock 5
	session=$(http 'lock?key=app/f' | jq -r '.locks[0].session')
	for route in lock/release lock/renew; do
		post writer $route "{\"session\":\"$session\"}"
		expect_match TALLY_EPERM
	done
	exec 5>&-
}

test_locks_work_at_once_after_a_rotation() {
	mount_with_key old
	flock -n "$mnt/keys/dot" true
	create_key new
	mv "$work/new.key" "$work/old.key"
	tally key revoke old
	flock -n "$mnt/keys/dot" true || fail "$(cat "$mnt/ctl/last_error")"
}

test_a_lock_that_is_taken_after_a_rotation_outlasts_the_old_key() {
	mount_with_key before
	# Fill the pool, since a new connection would read the key file anyway.
	seq 20 | xargs -P 10 -I {} flock -n "$mnt/keys/lock{}" true
	create_key after
	mv "$work/after.key" "$work/before.key"
	exec 5<>"$mnt/keys/dot"
	flock 5
	tally key revoke before
	echo fenced >&5
	exec 5>&-
	flock -w 5 "$all/dot" true || fail "the mount could not release its lock"
}

test_a_new_key_takes_effect_although_the_old_one_is_valid() {
	mount_with_key first
	seq 20 | xargs -P 10 -I {} touch "$mnt/keys/file{}"
	create_key second --read-only
	mv "$work/second.key" "$work/first.key"
	sync "$mnt"
	expect_status 1 rm "$mnt/keys/file1"
	create_key third
	mv "$work/third.key" "$work/first.key"
	sync "$mnt"
	rm "$mnt/keys/file1"
}

test_a_lock_outlasts_the_rotation_of_an_alias() {
	create_key host
	for alias in old new; do
		(umask 077 && tally -k "$work/host.key" alias create >"$work/$alias.key")
	done
	old=$(cat "$work/old.key")
	start_mount aliased -o "keyfile=$work/old.key"
	exec 5<>"$mnt/keys/dot"
	flock 5
	mv "$work/new.key" "$work/old.key"
	tally -k "$work/host.key" alias revoke "$old"
	flock -n "$mnt/keys/app/f" true || fail "$(cat "$mnt/ctl/last_error")"
	echo fenced >&5
	expect_status 1 flock -n "$all/dot" true
	exec 5>&-
}

test_mount_of_a_tenant_writes_blobs_within_its_quota() {
	tally -t shop limits bytes=200000000 >/dev/null
	mount_with_key shop -t shop
	truncate -s 30M "$mnt/blobs/sparse"
	echo end >>"$mnt/blobs/sparse"
	{ head -c 30M /dev/zero && echo end; } | cmp - "$mnt/blobs/sparse" || fail "sparse blob"
	rm "$mnt/blobs/sparse"
	tally -t shop limits bytes=65536 >/dev/null
	expect_status 1 dd if=/dev/urandom of="$mnt/blobs/large" bs=1M count=9 conv=fsync
	expect_err 'quota exceeded'
}

test_invalid_key_is_reported_when_mounting() {
	echo none >"$work/none.key"
	mkdir "$work/none"
	tallyfs -o "keyfile=$work/none.key" "$TALLY_SOCKET" "$work/none" 2>"$work/err"
	mounts="$mounts $work/none"
	grep -q 'API key is invalid' "$work/err" || fail "$(cat "$work/err")"
	expect_status 1 tallyfs -o log=/none/x "$TALLY_SOCKET" "$work/m2"
}

run_tests "$@"

#!/bin/bash
# SPDX-License-Identifier: Apache-2.0
# -o subdir mounts whichever directory has a path.
set -eu
. "${top_srcdir:?}/tests/lib/sh/mount.sh"

exchange() {
	python3 -c 'import ctypes, sys
sys.exit(ctypes.CDLL(None).renameat2(-100, sys.argv[1].encode(), -100, sys.argv[2].encode(), 2))' "$@"
}
has_mode() { [ "$(stat -c %a "$1")" = "$2" ]; }
is_missing() { ! ls "$1" >/dev/null 2>&1; }

# make_release DIRECTORY TEXT
make_release() {
	mkdir -p "$1/sub"
	echo "$2" | tee "$1/file" >"$1/sub/file"
}

shows() {
	wait_for has_content "$mnt/file" "$1"
	wait_for has_content "$mnt/sub/file" "$1"
}

check_space() {
	local top=$whole/$1 revision

	make_release "$top/site/app" one
	make_release "$top/site/app2" two
	make_release "$top/next/app" three
	start_mount "$1" -o "subdir=/$1/site/app/"
	[ "$1" != keys ] || wait_for is_caching keys
	[ "$(ls "$mnt")" = "$(printf 'file\nsub')" ] || fail "the root has $(ls "$mnt")"
	shows one
	echo written >"$mnt/new"
	flock "$mnt/new" mv "$mnt/new" "$mnt/sub/moved"
	wait_for has_content "$top/site/app/sub/moved" written
	chmod 750 "$top/site/app"
	wait_for has_mode "$mnt" 750
	make_release "$top/site/app" changed
	shows changed

	exec 5<"$mnt/file"
	exchange "$top/site/app" "$top/site/app2"
	shows two
	[ "$(cat <&5)" = changed ] || fail "an open file changed"
	exec 5<&-
	exchange "$top/site" "$top/next"
	shows three

	revision=$(tally --json set mark 1 | jq .revision)
	rm -r "$top/site"
	wait_for is_missing "$mnt"
	expect_errno ENOENT touch "$mnt/file"
	tally restore "$revision" "/$1/site/" --yes
	shows three
	echo again >"$mnt/sub/file"
	wait_for has_content "$top/site/app/sub/file" again
	stop_mount
}

setup() {
	start_daemon "$work/node"
	start_mount whole
	whole=$mnt
}

test_directory_of_keys_is_followed_by_name() {
	check_space keys
}

test_directory_of_blobs_is_followed_by_name() {
	check_space blobs
}

test_only_the_prefix_is_watched_and_an_implicit_root_outlives_its_last_key() {
	tally set implied/key 1
	PROXY_FEED_DELAY_MS=100 python3 "$top_srcdir/tests/lib/proxy.py" "$work/relay" \
		"$TALLY_SOCKET" >"$work/feeds" &
	track $!
	wait_for test -S "$work/relay"
	TALLY_SOCKET=$work/relay on_socket start_mount implied -o subdir=keys/implied
	wait_for grep -q 'prefix=implied&' "$work/feeds"
	tally delete implied/key
	wait_for is_missing "$mnt/key"
	ls "$mnt"
	echo 2 >"$mnt/other"
	expect_status 0 tally get implied/other
	stop_mount
}

test_an_implicit_root_may_lose_its_last_key_before_the_first_request() {
	tally set implied/key 1
	# Unlike start_mount, this does not look at the root.
	mnt=$work/implied
	mkdir "$mnt"
	tallyfs -o subdir=keys/implied,cache=none "$TALLY_SOCKET" "$mnt"
	mounts="$mounts $mnt"
	tally delete implied/key
	ls "$mnt"
}

test_root_must_be_a_directory_of_files() {
	tally set mark 1
	mnt=$work/refused
	mkdir "$mnt"
	for bad in keys/missing keys/mark; do
		expect_status 1 tallyfs -f -o "subdir=$bad" "$TALLY_SOCKET" "$mnt"
		expect_err 'is not a directory'
	done
	for bad in ctl app keys/a/../b ''; do
		expect_status 2 tallyfs -f -o "subdir=$bad" "$TALLY_SOCKET" "$mnt"
		expect_err subdir
	done
}

run_tests "$@"

#!/bin/bash
# SPDX-License-Identifier: Apache-2.0
# A mount survives the replacement of its daemon's data by an older copy or by
# a new cluster. It serves nothing of the lost history, and a descriptor from
# that history never reaches another file.
set -eu
. "${top_srcdir:?}/tests/lib/sh/mount.sh"

start_daemon "$work/node"
start_mount mnt
keys=$mnt/keys

has_value() {
	[ "$(cat "$keys/$1")" = "$2" ]
}

is_absent() {
	[ ! -e "$keys/$1" ]
}

# Writes succeed, and other clients' changes invalidate the cache.
expect_working_mount() {
	echo "$1" >"$keys/probe"
	[ "$(tally get probe)" = "$1" ] || fail "a write was not stored"
	has_value probe "$1" || fail "a write is not visible"
	tally set probe changed
	wait_for has_value probe changed
}

test_older_copy() {
	tally set k old
	stop_daemon
	cp -a "$work/node/data" "$work/older"
	start_daemon "$work/node"
	tally set lost 1
	for i in $(seq 20); do echo "new$i" >"$keys/k"; done
	has_value k new20 || fail "a write is not visible"
	exec 5>>"$keys/lost"

	stop_daemon
	rm -r "$work/node/data"
	mv "$work/older" "$work/node/data"
	start_daemon "$work/node"
	tally set other intact # takes the inode number of the lost key
	wait_for has_value k old
	wait_for is_absent lost
	! echo stray >&5 || fail "a write to a lost file succeeded"
	exec 5>&-
	has_value other intact || fail "a stale descriptor changed another file"
	expect_working_mount first
}

test_new_cluster() {
	stop_daemon
	rm -r "$work/node/data"
	start_daemon "$work/node"
	wait_for is_absent k
	expect_working_mount second
}

test_older_copy
test_new_cluster
stop_mount

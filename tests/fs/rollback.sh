#!/bin/bash
# SPDX-License-Identifier: Apache-2.0
# A mount survives the replacement of its daemon's data by an older copy or by
# a new cluster. It serves nothing of the lost history, and a descriptor from
# that history never reaches another file.
set -eu
. "${top_srcdir:?}/tests/lib/sh/mount.sh"
use_socket # backups and recovery

setup() {
	start_daemon "$work/node"
	start_mount mnt
	k=$mnt/keys
}

# Writes succeed, and other clients' changes invalidate the cache.
expect_working_mount() {
	echo "$1" >"$k/probe"
	[ "$(tally get probe)" = "$1" ] || fail "a write was not stored"
	has_content "$k/probe" "$1" || fail "a write is not visible"
	tally set probe changed
	wait_for has_content "$k/probe" changed
}

test_data_is_replaced_by_an_older_copy() {
	tally set k old
	stop_daemon
	cp -a "$work/node/data" "$work/older"
	start_daemon "$work/node"
	tally set lost 1
	for i in $(seq 20); do echo "new$i" >"$k/k"; done
	has_content "$k/k" new20 || fail "a write is not visible"
	exec 5>>"$k/lost"

	stop_daemon
	rm -r "$work/node/data"
	mv "$work/older" "$work/node/data"
	start_daemon "$work/node" 5>&-
	tally set other intact # takes the inode number of the lost key
	wait_for has_content "$k/k" old
	wait_for test ! -e "$k/lost"
	! echo stray >&5 || fail "a write to a lost file succeeded"
	exec 5>&-
	has_content "$k/other" intact || fail "a stale descriptor changed another file"
	expect_working_mount first
	stop_mount
}

test_data_is_replaced_by_a_new_cluster() {
	echo old >"$k/k"
	expect_value "$k/k" old
	stop_daemon
	rm -r "$work/node/data"
	start_daemon "$work/node"
	wait_for test ! -e "$k/k"
	expect_working_mount second
	stop_mount
}

run_tests "$@"

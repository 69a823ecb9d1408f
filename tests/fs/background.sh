#!/bin/bash
# SPDX-License-Identifier: Apache-2.0
# A mount in the background releases its caller's descriptors.
set -eu
. "${top_srcdir:?}/tests/lib/sh/mount.sh"
use_socket # startup and configuration
require flock

setup() {
	start_daemon "$work/node"
	tally set app/k v
	mnt=$work/mnt
	mounts=$mnt
	mkdir "$mnt"
}

test_the_lock_of_the_caller_is_released() {
	flock job.lock tallyfs "$TALLY_SOCKET" "$mnt"
	flock -n job.lock true || fail "the mount holds the lock"
	expect_value "$mnt/keys/app/k" v
}

test_fusermount_does_not_inherit_the_lock() {
	flock job.lock tallyfs -o auto_unmount "$TALLY_SOCKET" "$mnt"
	flock -n job.lock true || fail "the mount holds the lock"
	expect_value "$mnt/keys/app/k" v
}

test_arguments_can_name_descriptors() {
	tally set other v
	tallyfs -o keyfile=/dev/fd/7,log=/dev/fd/8 "$TALLY_SOCKET" /dev/fd/9 \
		7< <(tally key create --prefix app/ app) 8>log 9<"$mnt"
	prints app ls "$mnt/keys"
	wait_for grep -q mounted log
}

run_tests "$@"

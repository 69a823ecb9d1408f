# SPDX-License-Identifier: Apache-2.0
# shellcheck shell=sh
# Helpers for tests that need their own small file system. Source this first:
#	. "${top_srcdir:?}/tests/lib/sh/disk.sh"
# The test is skipped (status 77) if it may not mount. $disk is unmounted on
# exit.

. "${top_srcdir:?}/tests/lib/sh/common.sh"
use_socket # faults of a node's disk
require_root
[ -e /dev/loop-control ] || skip "needs loop devices"

disk=$work/disk
end_disk() {
	disk_status=$?
	fsfreeze -u "$disk" 2>/dev/null || :
	for pid in $daemon_pids; do
		kill -KILL "$pid" 2>/dev/null || :
	done
	# shellcheck disable=SC2086 # a list of numbers
	wait $daemon_pids 2>/dev/null || :
	! mountpoint -q "$disk" || umount "$disk"
	daemon_pids=
	cleanup "$disk_status"
}
trap end_disk EXIT

# make_disk SIZE: on $disk, with $work/a/data on it.
make_disk() {
	truncate -s "$1" "$work/image"
	mkfs.ext4 -q -m 0 "$work/image"
	mkdir "$disk" "$work/a"
	if ! mount -o loop "$work/image" "$disk" 2>"$work/mount"; then
		cat "$work/mount"
		skip "cannot mount a loop device"
	fi
	mkdir "$disk/data"
	ln -s "$disk/data" "$work/a/data"
}

free_bytes() {
	df --output=avail -B1 "$disk" | tail -n 1
}

free_mib() {
	df --output=avail -m "$disk" | tail -n 1
}

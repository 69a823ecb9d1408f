#!/bin/sh
# SPDX-License-Identifier: Apache-2.0
# Compaction on a full disk, where only the store itself has free space.
set -eu
. "${top_srcdir:?}/tests/lib/sh/disk.sh"

free_kib() {
	df -k --output=avail "$disk" | tail -n 1
}

fill_disk() {
	fallocate -l "$(($(free_kib) - 1024))K" "$disk/filler"
}

expect_values() {
	for i; do
		tally get "k$i" | cmp -n 1000000 - "$work/value"
	done
}

# Once the disk is full, the node releases its reserve of 16 MiB. The log may take
# or return 8 MiB at any time, so 60 values never fit in there and 2 always do.
make_disk 320M
export TALLY_MIN_FREE_BYTES=32M
start_daemon "$work/a"
head -c 1000000 /dev/urandom >"$work/value"
for i in $(seq 60); do
	tally set "k$i" - <"$work/value"
done
tally compact >/dev/null # commits the store, and leaves no log to free later

# The live data does not fit twice, so nothing may change.
fill_disk
expect_status 1 tally compact
expect_err 'does not fit.* [0-9][0-9] MiB must be free'
! grep purge "$work/err" || fail "there is no history to purge"
expect_values 1 30 60

for i in $(seq 3 60); do
	tally delete "k$i"
done
tally history limits --bytes 1M --yes >/dev/null
expect_status 0 tally compact
# The old file is released when its last reader ends, and the file system frees
# its blocks with the next journal commit.
has_free_space() {
	sync -f "$disk" && [ "$(free_kib)" -gt 40000 ]
}
wait_for has_free_space
expect_values 1 2
wait_for tally set more - <"$work/value"
kill_daemon
start_daemon "$work/a"
expect_values 1 2
expect_status 0 tally scrub
stop_daemon

#!/bin/sh
# SPDX-License-Identifier: Apache-2.0
# While most voters have no space for blobs, every member is unavailable. The
# volume for blobs is not the data directory's, so no other figure reveals it.
set -eu
. "${top_srcdir:?}/tests/lib/sh/disk.sh"
require jq curl
. "$top_srcdir/tests/lib/sh/cluster.sh"
export TALLY_MIN_FREE_BYTES=1M

# all_report FILTER: the status of every member satisfies a jq filter.
all_report() {
	for n in 1 2 3; do
		satisfies "$1" "$(on "$n" --json status)" || return
	done
}

alarms='[.reasons[] | select(.kind == "blob_disk_full" and .severity == "critical")]'

make_disk 32M
start_node 1
TALLY_BLOBS_DIR=$disk/2 launch 2 --join "$(peer 1)"
TALLY_BLOBS_DIR=$disk/3 launch 3 --join "$(peer 1)"
wait_until_formed
echo data >"$work/blob"

# Uploads leave 4 MiB free, so a small chunk would fit, but not a whole one.
fallocate -l "$(($(free_mib) - 6))M" "$disk/filler"
wait_for all_report ".verdict == \"unavailable\" and ($alarms | length == 2)"
refused 1 'disk for blobs is full' on 1 blob put b "$work/blob"
on 1 set value stored

rm "$disk/filler"
wait_for all_report "$alarms == []"
on 1 blob put b "$work/blob"

#!/bin/sh
# SPDX-License-Identifier: Apache-2.0
# An archive on the data disk leaves the last free space to the store, and
# continues without a gap once there is space again.
set -eu
. "${top_srcdir:?}/tests/lib/sh/disk.sh"
require jq

write_fails_to_archive() {
	tally bump counter && archive_is '.error | test("must remain free")'
}

make_disk 200M
printf '%s\n' 'min_free_bytes: 16M' "archive: {dir: $disk/archive}" >"$work/yaml"
start_daemon "$work/a" -c "$work/yaml"
wait_for archive_is '.state == "ok"'

# Blobs are refused first, so that changes of keys are still archived then.
fallocate -l $(($(free_bytes) - 60000000)) "$disk/filler"
refused 1 'disk for blobs is full' tally set /blobs/new value
tally set archived meanwhile
wait_for is_archived

fallocate -l $(($(free_bytes) - 33000000)) "$disk/more"
wait_for write_fails_to_archive
tally set written meanwhile

rm "$disk/filler" "$disk/more"
wait_for is_archived
tally --json archive verify | jq -e '.gaps == 0'
tally archive cat | grep meanwhile
stop_daemon

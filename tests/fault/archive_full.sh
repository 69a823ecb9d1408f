#!/bin/sh
# SPDX-License-Identifier: Apache-2.0
# An archive on the data disk leaves the last free space to the store, and
# continues without a gap once there is space again.
set -eu
# shellcheck source=tests/lib/sh/disk.sh
. "${top_srcdir:?}/tests/lib/sh/disk.sh"
require jq

status_is() {
	tally --json archive status | jq -es "length == 1 and (.[0] | $1)"
}

write_fails_to_archive() {
	tally bump counter && status_is '.error | test("almost full")'
}

make_disk 200M
printf '%s\n' 'min_free_bytes: 16M' "archive: {dir: $disk/archive}" >"$work/yaml"
start_daemon "$work/a" -c "$work/yaml"
wait_for status_is '.state == "ok"'

free=$(df --output=avail -B1 "$disk" | tail -n 1)
fallocate -l $((free - 60000000)) "$disk/filler"
wait_for write_fails_to_archive
tally set written meanwhile

rm "$disk/filler"
wait_for status_is '.state == "ok" and .archived_revision == .revision'
tally --json archive verify | jq -e '.gaps == 0'
tally archive cat | grep meanwhile
stop_daemon

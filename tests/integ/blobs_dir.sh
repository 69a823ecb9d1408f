#!/bin/sh
# SPDX-License-Identifier: Apache-2.0
# blobs.dir moves the chunks out of the data directory, and has one owner.
set -eu
# shellcheck source=tests/integ/lib.sh
. "${top_srcdir:?}/tests/integ/lib.sh"

head -c 100000 /dev/urandom >"$work/blob"
start_daemon "$work/a"
tally blob put b "$work/blob"
stop_daemon

export TALLY_BLOBS_DIR="$work/chunks"
expect_status 1 timeout 60 tallyd -D "$work/a/data" -s "$work/sock"
expect_err 'contains chunks, but blobs.dir is'
mv "$work/a/data/blobs"/* "$work/chunks"
start_daemon "$work/a"
tally blob get b "$work/copy"
cmp "$work/blob" "$work/copy"
echo more | tally blob put c -
[ "$(find "$work/chunks"/?? -type f | wc -l)" -eq 2 ] || fail "blobs.dir is unused"

expect_status 1 timeout 60 tallyd -D "$work/other" -s "$work/sock"
expect_err 'blobs.dir belongs to the node in'
TALLY_BLOBS_DIR=$work/a/data/blobs
expect_status 1 timeout 60 tallyd -D "$work/other" -s "$work/sock"
expect_err "in another node's data directory"

#!/bin/sh
# SPDX-License-Identifier: Apache-2.0
# blobs.dir moves the chunks out of the data directory, and has one owner.
set -eu
. "${top_srcdir:?}/tests/lib/sh/common.sh"
use_socket # startup and configuration

head -c 100000 /dev/urandom >"$work/blob"
start_daemon "$work/a"
tally blob put b "$work/blob"
stop_daemon

export TALLY_BLOBS_DIR="$work/chunks"
refused 1 'contains chunks, but blobs.dir is' timeout 60 tallyd -D "$work/a/data" -s "$work/sock"
mv "$work/a/data/blobs"/* "$work/chunks"
start_daemon "$work/a"
tally blob get b "$work/copy"
cmp "$work/blob" "$work/copy"
echo more | tally blob put c -
[ "$(find "$work/chunks"/?? -type f | wc -l)" -eq 2 ] || fail "blobs.dir is unused"

refused 1 'blobs.dir belongs to the node in' timeout 60 tallyd -D "$work/other" -s "$work/sock"
TALLY_BLOBS_DIR=$work/a/data/blobs
refused 1 "in another node's data directory" timeout 60 tallyd -D "$work/other" -s "$work/sock"
TALLY_BLOBS_DIR=$work/chunks

status_mentions() {
	tally --json status | grep "$1"
}

has_blobs() {
	tally blob get b | cmp - "$work/blob"
	[ "$(tally blob get c)" = more ] || fail "the blob c has changed"
}

# A missing volume takes no uploads, and is used again when it returns.
stop_daemon
mv "$work/chunks" "$work/volume"
start_daemon "$work/a"
wait_for status_mentions blob_dir
! tally --timeout "$refusal_timeout" blob put d "$work/blob" 2>"$work/err" ||
	fail "a blob was stored in the mount point"
expect_err 'volume for blobs is missing'
mv "$work/chunks" "$work/mount-point"
mv "$work/volume" "$work/chunks"
wait_for is_healthy
has_blobs

# Another cluster's volume is neither written nor collected.
record=$(echo "$work/chunks"/.cluster-*)
mv "$record" "$work/chunks/.cluster-0123456789abcdef0123456789abcdef"
wait_for status_mentions 'belongs to cluster 0123'
! tally --timeout 1 gc || fail "another cluster's chunks were collected"
mv "$work/chunks"/.cluster-* "$record"
wait_for is_healthy

# Neither a new cluster nor a restored one takes over the chunks, even at the
# same path.
tally backup new >/dev/null
tally backup download latest "$work/backup"
stop_daemon
mv "$work/a/data" "$work/old"
rm "$work/chunks/owner"
for _ in first second; do
	expect_status 1 timeout 60 tallyd -D "$work/a/data" -s "$work/sock"
	expect_err 'chunks of another cluster|belongs to cluster'
done
[ ! -e "$work/chunks/owner" ] || fail "a refused node has claimed the directory"
rm -r "$work/a/data"
tally restore --from "$work/backup" --data-dir "$work/a/data"
mv "$work/a/data/blobs" "$work/restored"
refused 1 'belongs to cluster' timeout 60 tallyd -D "$work/a/data" -s "$work/sock"
TALLY_BLOBS_DIR=$work/restored
start_daemon "$work/a"
has_blobs
stop_daemon
TALLY_BLOBS_DIR=$work/chunks
rm -r "$work/a/data"
mv "$work/old" "$work/a/data"

# A recovery changes the cluster id, and retains the chunks.
rm "$work/a/data/state/data.mdb"
tally recover -D "$work/a/data" --yes --force
start_daemon "$work/a"
has_blobs
[ ! -e "$record" ] || fail "the directory still records the old cluster"

#!/bin/sh
# SPDX-License-Identifier: Apache-2.0
# A member cannot leave until a majority of the others has all chunks.
set -eu
# shellcheck source=tests/lib/sh/common.sh
. "${top_srcdir:?}/tests/lib/sh/common.sh"

TALLY_RAFT_ELECTION_TIMEOUT_MS=500
TALLY_RAFT_HEARTBEAT_MS=50
export TALLY_RAFT_ELECTION_TIMEOUT_MS TALLY_RAFT_HEARTBEAT_MS

has_chunk() {
	[ -n "$(find "$work/n2/data/blobs"/?? -type f)" ]
}

is_voter() {
	tally -s "$work/n1/sock" --json cluster >"$work/cluster" &&
		[ "$(grep -o '"role":"voter"' "$work/cluster" | wc -l)" = 2 ]
}

start_daemon "$work/n1" --listen-peer 127.0.0.1:0
pid1=$daemon_pid
head -c 100000 /dev/urandom >"$work/blob"
tally blob put b "$work/blob"
start_daemon "$work/n2" --listen-peer 127.0.0.1:0 \
	--join "$(sed -n 's/.*peer link listening address=//p' "$work/n1/log")" \
	--secret-file "$work/n1/data/secret"
wait_for is_voter
wait_for has_chunk

id=$(sed 's/.*"node_id":"\([0-9]*\)".*/\1/' "$work/n1/data/node.json")
# The node cannot store the chunk again while tmp is a file.
rmdir "$work/n2/data/blobs/tmp"
: >"$work/n2/data/blobs/tmp"
rm "$work/n2/data/blobs"/??/*
expect_status 1 tally member remove "$id"
expect_err 'chunks of the blobs'
expect_status 1 tally member demote "$id"

# Reading the blob on that node refetches it.
rm "$work/n2/data/blobs/tmp"
tally blob get b "$work/copy"
cmp "$work/blob" "$work/copy" || fail "another blob"
wait_for tally member remove "$id"
daemon_pid=$pid1
stop_daemon
tally -s "$work/n2/sock" blob get b "$work/copy"
cmp "$work/blob" "$work/copy" || fail "the blob went with its node"

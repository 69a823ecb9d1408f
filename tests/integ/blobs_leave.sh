#!/bin/sh
# SPDX-License-Identifier: Apache-2.0
# A member cannot leave until a majority of the others has all chunks.
set -eu
. "${top_srcdir:?}/tests/lib/sh/common.sh"
. "$top_srcdir/tests/lib/sh/cluster.sh"
use_socket # membership and replication

export TALLY_RAFT_HEARTBEAT_MS=50
keep_leader

has_chunk() {
	[ -n "$(find "$work/n2/data/blobs"/?? -type f)" ]
}

start_node 1
use 1
head -c 100000 /dev/urandom >"$work/blob"
tally blob put b "$work/blob"
start_node 2 --join "$(peer 1)"
use 2
wait_for has_voters 1 2
wait_for has_chunk

id=$(node_id 1)
block_chunks 2
rm "$work/n2/data/blobs"/??/*
refused 1 'chunks of the blobs' tally member remove "$id"
expect_status 1 tally member demote "$id"

# Reading the blob on that node refetches it.
unblock_chunks 2
tally blob get b "$work/copy"
cmp "$work/blob" "$work/copy" || fail "another blob"
wait_for tally member remove "$id"
stop_node 1
on 2 blob get b "$work/copy"
cmp "$work/blob" "$work/copy" || fail "the blob went with its node"

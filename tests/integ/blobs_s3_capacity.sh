#!/bin/sh
# SPDX-License-Identifier: Apache-2.0
# Three nodes store and read back more than their caches hold, while nodes and
# MinIO are killed. With TEST_FULL=1, that is 4 GiB on disks of 512 MiB.
set -eu
if [ "${TEST_FULL:-}" = 1 ] && [ -z "${in_namespace:-}" ] &&
	unshare -m true 2>/dev/null; then
	in_namespace=yes exec unshare -m sh "$0"
fi
. "${top_srcdir:?}/tests/lib/sh/common.sh"
. "$top_srcdir/tests/lib/sh/cluster.sh"
. "$top_srcdir/tests/lib/sh/minio.sh"
require jq

unmount_disks() {
	umount --lazy "$work"/n?/data || :
	cleanup "$1"
}

blobs=4 blob_mb=20 cache_mb=32
if [ "${TEST_FULL:-}" = 1 ]; then
	blobs=16 blob_mb=256 cache_mb=256
fi
if [ -n "${in_namespace:-}" ]; then
	detach_inherited_mounts
	cache_mb=1024 # the default, so that the disk is the limit
	trap 'unmount_disks $?' EXIT
	for n in 1 2 3; do
		mkdir -p "$work/n$n/data"
		mount -t tmpfs -o size=512m,mode=700 tally "$work/n$n/data"
	done
fi
start_minio
use_s3_for_blobs
export TALLY_BLOBS_CACHE_BYTES="${cache_mb}M" TALLY_BLOBS_GRACE=20
start_cluster
head -c "${blob_mb}M" /dev/urandom >"$work/random"

# The prefix shifts the data, so that no two blobs share a chunk.
content() {
	head -c "$1" /dev/zero && cat "$work/random"
}

store() {
	content "$1" | on "$2" blob put "b$1" -
}

check() {
	on "$2" blob get "b$1" "$work/copy" && content "$1" | cmp - "$work/copy"
}

has_transfer() {
	[ "$(at "$1" metric tally_blob_transfers)" -gt 0 ] || ! kill -0 "$client"
}

# disturbed COMMAND I N: run it, and kill MinIO or node N in the middle. Only
# a command that has failed is repeated.
disturbed() {
	"$@" &
	client=$!
	wait_closely has_transfer "$3"
	case $(($2 % 4)) in
	1) crash "$3" && start_node "$3" ;;
	2) kill_minio && start_minio ;;
	esac
	wait "$client" || wait_for "$@"
}

for i in $(seq "$blobs"); do
	disturbed store "$i" $((i % 3 + 1))
done
for i in $(seq "$blobs"); do
	disturbed check "$i" $(((i + 1) % 3 + 1))
done
for n in 1 2 3; do
	bytes=$(find "$work/n$n/data/blobs" -type f -printf '%s\n' |
		awk '{ sum += $1 } END { printf "%.0f", sum }')
	echo "node $n holds $bytes bytes"
	if [ "$bytes" -eq 0 ] || [ "$bytes" -gt $((cache_mb << 20)) ]; then
		fail "the cache is unused or exceeds its limit"
	fi
	wait_for on "$n" set key value
done

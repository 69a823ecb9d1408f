#!/bin/sh
# SPDX-License-Identifier: Apache-2.0
# Blob replication on three nodes: access through any node, catching up, loss of
# the quorum, repair of corrupt chunks, and a fourth node joining.
set -eu
# shellcheck source=tests/lib/sh/common.sh
. "${top_srcdir:?}/tests/lib/sh/common.sh"
require jq

make_secret
TALLY_RAFT_ELECTION_TIMEOUT_MS=500
TALLY_RAFT_HEARTBEAT_MS=50
TALLY_BLOBS_GRACE=2
TALLY_BLOBS_SCRUB=0
export TALLY_RAFT_ELECTION_TIMEOUT_MS TALLY_RAFT_HEARTBEAT_MS
export TALLY_BLOBS_GRACE TALLY_BLOBS_SCRUB

on() {
	tally -s "$work/n$1/sock" "$2" "$3" "$4" ${5+"$5"}
}

# sees N MEMBERS: node N reports that many live voters.
sees() {
	curl -sf --max-time 2 --unix-socket "$work/n$1/sock" \
		http://tally/cluster | jq -e "[.members[] | select(.role ==
			\"voter\" and .status == \"alive\")] | length == $2"
}

chunks() {
	(cd "$work/n$1/data/blobs" && find ./?? -type f 2>/dev/null | sort)
}

# has_all N COUNT: node N has COUNT intact chunks.
has_all() {
	[ "$(chunks "$1" | wc -l)" -eq "$2" ] &&
		(cd "$work/n$1/data/blobs" && chunks "$1" | while read -r f; do
			[ "$(b2sum -l 256 "$f" | cut -d ' ' -f 1)" = \
				"$(echo "$f" | tr -d ./)" ] || exit 1
		done)
}

start() {
	node=$1
	shift
	start_daemon "$work/n$node" --listen-peer 127.0.0.1:0 \
		--secret-file "$work/secret" "$@"
	eval "pid$node=\$daemon_pid"
}

stop() {
	eval "daemon_pid=\$pid$1"
	kill_daemon
}

# block N: no chunk can be written there; until unblock N
block() {
	rmdir "$work/n$1/data/blobs/tmp"
	: >"$work/n$1/data/blobs/tmp"
}

unblock() {
	rm "$work/n$1/data/blobs/tmp"
	mkdir "$work/n$1/data/blobs/tmp"
}

# misses N: node N reports chunks that it cannot fetch.
misses() {
	grep -q 'cannot fetch missing blob chunks' "$work/n$1/log"
}

start 1
first=$(sed -n 's/.*peer link listening address=//p' "$work/n1/log")
for n in 2 3; do
	start "$n" --join "$first"
done
for n in 1 2 3; do
	wait_for sees "$n" 3
done

head -c 4200000 /dev/urandom >"$work/a"
head -c 100000 /dev/urandom >"$work/b"
on 2 blob put a "$work/a"
for n in 1 3; do
	on "$n" blob get a "$work/copy"
	cmp "$work/a" "$work/copy"
	wait_for has_all "$n" 2
done

# A corrupt chunk is never served, and is repaired from another node.
chunk=$(chunks 3 | head -n 1)
printf X | dd of="$work/n3/data/blobs/$chunk" conv=notrunc bs=1 seek=9 2>/dev/null
on 3 blob get a "$work/copy"
cmp "$work/a" "$work/copy"
has_all 3 2 || fail "the damaged chunk was not replaced"
# So is a missing chunk, unless it was already refetched.
verify_repairs() {
	rm "$work/n3/data/blobs/$chunk"
	on 3 blob verify a >"$work/out"
	has_all 3 2 || fail "a missing chunk was not replaced"
	grep -q '^repaired  *1' "$work/out"
}
wait_for verify_repairs

# One node is down.
stop 3
wait_for on 1 blob put b "$work/b"
on 2 blob get b "$work/copy"
cmp "$work/b" "$work/copy"
# With two nodes down, no blob becomes visible.
stop 2
status=0
tally -s "$work/n1/sock" --timeout 4 blob put c "$work/b" 2>"$work/err" ||
	status=$?
[ "$status" -ge 3 ] || fail "stored on one of three: $status"
start 2
# A chunk that could not be stored is fetched again.
block 3
start 3
wait_for misses 3
unblock 3
for n in 1 2 3; do
	wait_for sees "$n" 3
	wait_for has_all "$n" 3
done
expect_status 1 tally -s "$work/n2/sock" blob get c "$work/copy"

# A new member receives all chunks, and deleted ones are collected everywhere.
start 4 --join "$first"
wait_for has_all 4 3
on 4 blob get b "$work/copy"
cmp "$work/b" "$work/copy"
tally -s "$work/n4/sock" blob rm a
tally -s "$work/n4/sock" history purge a --yes >/dev/null
for n in 1 2 3 4; do
	wait_for has_all "$n" 1
done

# A blob renamed before the next scan is still found to be missing.
block 4
kill -STOP "$daemon_pid"
wait_for on 1 blob put new "$work/a"
wait_for curl -sf --unix-socket "$work/n1/sock" -X POST \
	"http://tally/db/api/v1/fs/rename?space=blobs&from=new&to=a"
kill -CONT "$daemon_pid"
wait_for misses 4
unblock 4
wait_for has_all 4 3

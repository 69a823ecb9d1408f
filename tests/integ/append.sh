#!/bin/sh
# SPDX-License-Identifier: Apache-2.0
# Values and blobs that have been appended to, including patch files, survive
# crashes, snapshot transfer, maintenance, restores and recovery.
set -eu
. "${top_srcdir:?}/tests/lib/sh/common.sh"
require curl jq
. "$top_srcdir/tests/lib/sh/cluster.sh"
cd "$work"

export TALLY_RAFT_SNAPSHOT_ENTRIES=16
seq 40000 >expected

le32() {
	printf '%b' "$(printf '\\0%o' $(($1 & 255)) $(($1 >> 8 & 255)) $(($1 >> 16 & 255)) 0)"
}

post() {
	curl -fsS --unix-socket "${TALLY_SOCKET%%,*}" --retry 20 --retry-delay 1 \
		-H 'Content-Type: application/octet-stream' --data-binary @body "http://tally/db/api/v1/$1"
}

# grow COUNT: append lines to the value "log" and, as a mount does, to the blob "log".
grow() {
	for line in $(seq "$1"); do
		text="line $line;" size=$(wc -c <expected) base=$(b2sum -l 256 expected | cut -c-64)
		tally append log "$text" >/dev/null
		{ le32 "$size" && le32 ${#text} && printf %s "$text"; } >body
		printf %s "$text" >>expected
		post "blob/patch?hash=$base&size=$((size + ${#text}))" |
			jq -r '.hash | ascii_upcase' | basenc -d --base16 >digest
		mv digest body
		post "blob/commit?key=log&size=$((size + ${#text}))" >/dev/null
	done
}

verify() {
	tally get log | cmp - expected || fail "the value differs"
	tally blob get log | cmp - expected || fail "the blob differs"
}

has_patch() {
	[ -n "$(find "$1/data/blobs" -name '*.patch')" ]
}

echo "a new cluster stores patches"
TALLY_ARCHIVE_DIR=$work/archive start_members
export TALLY_SOCKET="$all_sockets"
tally set log - <expected
tally blob put log expected >/dev/null
grow 5
verify
for n in 1 2 3; do
	wait_for has_patch n$n
done

echo "a crash of all nodes, and a new node that needs a snapshot"
grow 20
crash 1 2 3
TALLY_ARCHIVE_DIR=$work/archive start_members
grow 20
TALLY_ARCHIVE_DIR=$work/archive launch 4 --join "$(peer 1)" --role standby
wait_for readyz_is 4 200
logged 4 'snapshot installed'
grow 3
for n in 4 3 2 1; do
	TALLY_SOCKET=$work/n$n/sock
	verify
done

echo "renames, truncation, compaction and scrub"
tally mv log moved
size=$(tally get moved | wc -c)
tally append moved x
tally truncate moved "$size"
tally mv moved log
grow 2
TALLY_SOCKET=$work/n4/sock
expect_status 0 tally compact
expect_status 0 tally scrub
verify

echo "an online restore"
TALLY_SOCKET=$work/n1/sock
expect_status 0 tally backup new saved
tally backup download saved >saved.tar
cp expected saved
grow 3
expect_status 0 tally restore --from backup:saved --yes
cp saved expected
verify
grow 3
wait_for is_archived
verify
crash 1 2 3 4

echo "a restore from the archive, and recovery"
mkdir replayed restored
expect_status 0 tally restore --from archive -D replayed/data
doctor_passes -D n1/data
expect_status 0 tally recover -D n1/data --yes
for name in replayed n1; do
	start_daemon "$work/$name"
	verify
	stop_daemon
done

echo "a restored cluster has the format of its source"
expect_status 0 tally restore --from saved.tar -D restored/data
for name in restored replayed; do
	start_daemon "$work/$name"
	tally --json upgrade status | jq -e '.state == "finalized"'
	[ $name = replayed ] || tally get log | cmp - saved
	[ $name = replayed ] || tally blob get log | cmp - saved
	stop_daemon
done

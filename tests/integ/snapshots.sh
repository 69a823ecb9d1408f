#!/bin/sh
# SPDX-License-Identifier: Apache-2.0
# New and lagging nodes catch up by snapshot, even if they or the leader crash
# during the transfer, and under sustained writes.
set -eu
. "${top_srcdir:?}/tests/lib/sh/common.sh"
. "$top_srcdir/tests/lib/sh/cluster.sh"
use_socket # membership and replication
require jq

# An election would fail the writes, but the restart of both voters needs one.
export TALLY_RAFT_ELECTION_TIMEOUT_MS=4000 TALLY_RAFT_HEARTBEAT_MS=50
# A transfer pins the log, but this load exceeds the initial limit.
export TALLY_RAFT_SNAPSHOT_ENTRIES=64 TALLY_RAFT_SNAPSHOT_LOG_BYTES=64K
export TALLY_RAFT_PINNED_LOG_BYTES=1G

# write_values SIZE KEYS: write to node 1. KEYS is a pattern of curl.
write_values() {
	[ -e "$work/value.$1" ] || head -c "$1" /dev/urandom >"$work/value.$1"
	at 1 http "set?key=$2" -H 'Content-Type: application/octet-stream' -T "$work/value.$1" >/dev/null
}

# count N TEXT: lines of its log
count() {
	grep -c -- "$2" "$work/n$1/log" || :
}

copies() {
	count "$1" 'snapshot installed'
}

has_copies() {
	[ "$(copies "$1")" -ge "$2" ]
}

has_begun() { # N COUNT
	[ "$(count "$1" 'fetching a snapshot from=')" -ge "$2" ]
}

write_on() {
	while [ ! -e "$work/enough" ]; do
		write_values 100000 'medium/[1-50]'
	done
}

# write_makes_snapshot N COUNT: after another write, node N has taken more than COUNT.
write_makes_snapshot() {
	write_values 100000 medium/1 && at "$1" metric_exceeds tally_raft_snapshots_total "$2"
}

# leave_behind WRITES: crash node 3, and wait until no other log has its next entry.
# A node postpones the compaction of its log while its disk is slow.
leave_behind() {
	crash 3
	write_values 10000 "small/[1-$1]"
	for voter in 1 2; do
		wait_for write_makes_snapshot $voter "$(at $voter metric tally_raft_snapshots_total)"
	done
}

# Return while node 3 fetches a snapshot.
begin_transfer() {
	leave_behind 200
	begun=$(count 3 'fetching a snapshot from=')
	launch 3
	wait_closely has_begun 3 $((begun + 1))
}

votes_or_has_copies() { # N COUNT
	has_voters 1 "$1" || has_copies "$1" "$2"
}

# Each transfer has its own deadline. One that arrives too late has doubled the
# log limit, which reaches 1G after twelve times.
wait_until_joined() {
	for transfers in $(seq 13); do
		wait_for votes_or_has_copies "$1" "$transfers"
	done
	wait_for has_voters 1 "$1"
}

start_node 1
write_values 300000 'big/[1-100]' # so that transfers take time

# Writes during the transfer exceed the pinned log limit, so the snapshot
# arrives too late and the next one gets a higher limit.
write_on &
writer=$!
track "$writer"
inject sync state/new/part hang
with_faults launch 2 --join "$(peer 1)"
wait_for at 1 metric_exceeds tally_raft_pins_broken_total 0
end_injection
wait_until_joined 2
touch "$work/enough"
reap "$writer" || fail "a write failed"
wait_for are_identical 1 2

# From here on the limit does not grow.
TALLY_RAFT_PINNED_LOG_BYTES=64K
for n in 1 2; do
	crash "$n"
	launch "$n"
done
wait_for has_voters 1 2
wait_for are_identical 1 2
launch 3 --join "$(peer 1)"
wait_until_joined 3
wait_for are_identical 1 3
wait_for has_copies 3 1

# The node is down until the log has been truncated.
before=$(copies 3)
leave_behind 300
launch 3
wait_for has_copies 3 $((before + 1))
wait_for are_identical 1 3

# The node crashes repeatedly during the transfer.
for _ in 1 2 3 4 5; do
	begin_transfer
done
wait_for are_identical 1 3

# The leader crashes during the transfer, and its successor takes over.
begin_transfer
crash 1
launch 1
wait_for has_voters 1 3
wait_for are_identical 1 2
wait_for are_identical 1 3
write_values 300000 'big/[1-3]'
wait_for are_identical 1 3

for n in 1 2 3; do
	[ ! -e "$work/n$n/data/state/new/data.mdb" ] ||
		fail "node $n has a copy that it does not use"
	! errors=$(grep -E ' (ERROR|CRITICAL) ' "$work/n$n/log") || fail "node $n: $errors"
done

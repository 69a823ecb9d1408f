#!/bin/bash
# SPDX-License-Identifier: Apache-2.0
# All three machines are replaced in turn as doc/OPERATIONS.md describes, while a
# throttled link delays their blobs. No node votes or counts before it has them.
set -eu
. "${top_srcdir:?}/tests/lib/sh/netns.sh"
cluster_require
require tc

blob_bytes=5000000 rate=32mbit
[ -z "${TEST_FULL:-}" ] || blob_bytes=100000000 rate=100mbit
election_ms=1000

# The "wait" block that follows every change to a node.
procedure=$(doc_block wait | sed -n 1p)
[[ $procedure == until* ]] || fail "the runbook has no wait block"

chunks() {
	(cd "$work/n$1/data/blobs" && printf '%s\n' ??/*)
}

has_all_chunks() {
	[ "$(chunks "$1")" = "$(cat "$work/chunks")" ]
}

is_voter() {
	at "$1" status_is '.members > 0 and (.role == "follower" or .role == "leader") and
		.joining == false'
}

replace() {
	crash "$1"
	rm -r "$work/n$1/data"
	net_launch "$1" --name "db$1" --join "$(others "$1")"
	TALLY_SOCKET=$(sock "$1") timeout 240 sh -c \
		"${procedure//sudo /} && ls $work/n$1/data/blobs/??/*" \
		>"$work/waited" 2>&1 &
	waiter=$!
	track "$waiter"
	wait_closely is_voter "$1"
	has_all_chunks "$1" || fail "node $1 became a voter without its chunks"
	reap $waiter || fail "the wait for node $1 failed: $(tail -n 3 "$work/waited")"
	[ "$(grep -c /blobs/ "$work/waited")" -eq "$(wc -l <"$work/chunks")" ] ||
		fail "the wait ended before node $1 had its chunks"
}

cluster_begin 3
net_launch 1 --name db1
wait_for is_ready 1
for n in 2 3; do
	net_launch $n --name "db$n" --join 10.77.0.1:8082
done
wait_for at 1 status_is '.voters == 3 and .failures_tolerated == 1'
on_timeout=120
for name in first second; do
	head -c $blob_bytes /dev/urandom >"$work/$name"
	on 1 blob put $name "$work/$name"
done
chunks 1 >"$work/chunks"
wait_for has_all_chunks 2
wait_for has_all_chunks 3

for n in 1 2 3; do
	if ! ip netns exec "$net-$n" tc qdisc add dev tally0 root tbf \
		rate $rate burst 64kb latency 20ms; then
		echo "the kernel cannot shape traffic"
		exit 77
	fi
done
for n in 3 2 1; do
	replace $n
done
for n in 1 2 3; do
	for name in first second; do
		on $n blob get $name | cmp - "$work/$name"
	done
done
wait_for at 1 status_is '.members == 3 and .failures_tolerated == 1'

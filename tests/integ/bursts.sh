#!/bin/sh
# SPDX-License-Identifier: Apache-2.0
# Bursts of small requests with large effects stay within the limits of the
# store, the disk and the memory, and `tally compact` shrinks the log.
set -eu
. "${top_srcdir:?}/tests/lib/sh/common.sh"
use_socket # the limits of a node, at which no API key can be created
require python3 jq curl prlimit
. "$top_srcdir/tests/lib/sh/cluster.sh"
export TALLY_STORE_SCRUB=0
keep_leader

# burst N COUNT ROUTE BODY...: the responses are in $work/out.
burst() {
	node=$work/n$1
	shift
	python3 -B "$top_srcdir/tests/lib/bursts.py" "$node/sock" \
		"$(cat "$node/pid")" "$@" >"$work/out"
}

# only PATTERN: every response of the last burst matches.
only() {
	! grep -vE -- "$1" "$work/out" || fail "responses other than $1"
}

log_bytes() {
	find "$work/n$1/data/raft" -name '0*-*' -printf '%s\n' |
		awk '{ n += $1 } END { print n + 0 }'
}

# Only the leader's limit counts.
start_limited_cluster() {
	TALLY_MAX_STORE_BYTES=8M start_node 1
	launch 2 --join "$(peer 1)"
	launch 3 --join "$(peer 1)"
	wait_until_formed
}

test_memory_is_bounded() {
	start_node 4
	burst 4 300 set '{"key":"k@","value":""}'
	pid=$(pid_of 4)
	# Sanitizers reserve terabytes.
	data_kib=$(awk '$1 == "VmData:" { print $2 }' "/proc/$pid/status")
	[ "$data_kib" -gt 1000000 ] ||
		prlimit --pid "$pid" --data=$((data_kib * 1024 + 200000000))
	burst 4 300 fs/truncate '{"path":"k@","size":1044000}'
	only ' 200 | 503 .*write budget| 504 '
	burst 4 300 'fs/write?path=k@&mode=append' x
	only ' 200 | 503 .*write budget| 504 '
	wait_for on 4 set after 1
}

test_a_burst_does_not_overshoot_the_store() {
	start_limited_cluster
	burst 2 40 set '{"key":"d/@","value":""}'
	burst 2 40 fs/truncate '{"path":"d/@","size":500000}'
	only ' 200 | 507 .*max_store_bytes \(8388608\)'
	[ "$(grep -c ' 200 ' "$work/out")" -eq 16 ] || fail "$(cat "$work/out")"
	on 1 dump >/dev/null # commits the store
	[ "$(at 1 status_of .store.bytes)" -le 8388608 ] || fail "the store has $(at 1 status_of .store.bytes) bytes"
	logged 1 alarm=store_full

	# Deletes pass a burst.
	burst 2 20 fs/truncate '{"path":"d/2@","size":900000}' delete '{"key":"d/@"}'
	grep -c '^delete 200 ' "$work/out" | grep -qx 20 || fail "$(cat "$work/out")"
	on 2 clear default --yes
}

# Their estimates are too low, so the state machine defers most of them.
test_deferred_writes_are_applied_once() {
	start_limited_cluster
	head -c 900000 /dev/zero | on 1 set log -
	burst 2 40 'fs/write?path=log&mode=append' x
	only ' 200 '
	for n in 1 2 3; do
		[ "$(on $n get log | tr -cd x | wc -c)" -eq 40 ] || fail "node $n differs"
	done
}

test_compact_shrinks_the_log() {
	start_limited_cluster
	head -c 1000000 /dev/urandom >"$work/value"
	for _ in $(seq 25); do
		on 1 set big - <"$work/value"
	done
	on 1 log-truncate --force # no entry follows this snapshot
	for n in 1 2 3; do
		[ "$(log_bytes $n)" -gt 16000000 ] || fail "the log of node $n is small"
	done
	expect_status 0 on 2 compact
	awk '/their logs from/ && $(NF - 2) - $NF > 24000000 { ok = 1 } END { exit !ok }' \
		"$work/out" || fail "the logs are not reported: $(cat "$work/out")"
	for n in 1 2 3; do
		[ "$(log_bytes $n)" -lt 9000000 ] || fail "node $n has $(log_bytes $n) bytes"
	done
	crash 3
	launch 3 --join "$(peer 1)"
	on 1 set after 1
	wait_for on 3 get after
}

test_a_full_disk_is_named() {
	TALLY_MIN_FREE_BYTES=60T start_node 4
	refused 1 min_free_bytes on 4 set k 1
	expect_status 0 on 4 delete k
}

is_refused() { on "$1" set spacious 2 2>&1 | grep -q min_free_bytes; }

# The leader has space, but no commit is possible without a full disk.
test_full_followers_refuse_growth() {
	start_limited_cluster
	for n in 3 2; do
		wait_for on 1 set spacious 1
		crash $n
		TALLY_MIN_FREE_BYTES=60T start_node $n
		wait_for on $n get spacious
	done
	wait_for is_refused 1
	wait_for is_refused 2
	on 2 delete spacious
}

run_tests "$@"

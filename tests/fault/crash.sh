#!/bin/sh
# SPDX-License-Identifier: Apache-2.0
# Kill tallyd repeatedly at random moments, including startup, while writers.c
# checks that every acknowledged write survives exactly once. Then replay the
# whole log into an empty store and compare the state hash. Repeat with frequent
# snapshots and log truncation.
#
# TEST_SEED=N selects another schedule.
set -eu
. "${top_srcdir:?}/tests/lib/sh/common.sh"
use_socket # faults of a node's disk

seed=${TEST_SEED:-1}
rounds=10
[ "${TEST_FULL-}" != 1 ] || rounds=25
export TALLY_RAFT_ELECTION_TIMEOUT_MS=50 TALLY_RAFT_HEARTBEAT_MS=10

# schedule KILLS: print a delay in seconds for each kill, and whether it counts
# from process start or from readiness.
schedule() {
	awk -v seed="$seed" -v n="$1" 'BEGIN {
		srand(seed)
		for (i = 0; i < n; i++)
			if (rand() < 0.3)
				printf "%.3f start\n", rand() * 0.12
			else
				printf "%.3f ready\n", rand() * 0.4
	}'
}

# crash_repeatedly KILLS CONDITION...: the first kill waits for the condition.
crash_repeatedly() {
	echo "TEST_SEED=$seed"
	start_daemon "$work/node"
	start_writers "$seed" 6
	wanted=$1
	shift
	wait_for "$@"
	kills=0
	schedule "$wanted" >"$work/schedule"
	while read -r seconds from; do
		[ "$from" = start ] || wait_closely daemon_is_ready
		# This sleep times the fault; it does not wait for a condition.
		sleep "$seconds"
		kill -0 "$daemon_pid" || fail "tallyd exited unexpectedly"
		kill_daemon
		kill -0 "$writers_pid" || break
		spawn_daemon "$work/node"
		kills=$((kills + 1))
	done <"$work/schedule"
	wait_for daemon_is_ready
	stop_writers
	[ "$kills" -eq "$wanted" ] || fail "the writers exited too early"
}

all_have_expired() {
	[ -z "$(tally ls -r brief/)" ]
}

replay() {
	wait_for all_have_expired
	# An expired key is hidden before the leader deletes it. Replace these keys
	# and commit the store, so that the status shows the final state.
	for writer in 0 1 2 3 4 5; do
		tally set "brief/$writer" x
	done
	tally dump >/dev/null
	before=$(status_of '[.visible_revision, .state_hash] | @text')
	kill_daemon
	mkdir "$work/replay"
	cp -r "$work/node/data" "$work/replay/data"
	cp "$work/initial.mdb" "$work/replay/data/state/data.mdb"
	start_daemon "$work/replay"
	after=$(status_of '[.visible_revision, .state_hash] | @text')
	echo "revision and state hash $before, replayed $after"
	[ "$before" = "$after" ] || fail "a replay of the log produced a different state"
	stop_daemon
}

test_crashes_lose_nothing_and_the_log_replays() {
	export TALLY_RAFT_SNAPSHOT_ENTRIES=1000000000 TALLY_RAFT_SNAPSHOT_LOG_BYTES=1T
	start_daemon "$work/node"
	stop_daemon
	cp "$work/node/data/state/data.mdb" "$work/initial.mdb"
	crash_repeatedly $((2 * rounds)) status_is '.visible_revision > 0'
	replay
}

log_is_truncated() {
	ls "$work"/node/data/raft/snapshot-*.meta && ! ls "$work"/node/data/raft/0000000000000001-*
}

test_crashes_lose_nothing_while_the_log_is_truncated() {
	export TALLY_RAFT_SNAPSHOT_ENTRIES=50 TALLY_RAFT_SNAPSHOT_LOG_BYTES=64K
	crash_repeatedly "$rounds" log_is_truncated
	log_is_truncated || fail "the log was not truncated"
	stop_daemon
}

run_tests "$@"

#!/bin/sh
# SPDX-License-Identifier: Apache-2.0
# Kill tallyd 50 times at random moments, including startup, while writers.c
# checks that every acknowledged write survives exactly once. Then replay the
# whole log into an empty store and compare the state hash. Repeat with frequent
# snapshots and log truncation.
#
# TEST_SEED=N repeats a run's schedule.
set -eu
# shellcheck source=tests/lib/sh/common.sh
. "${top_srcdir:?}/tests/lib/sh/common.sh"

seed=${TEST_SEED:-$(od -An -N4 -tu4 /dev/urandom | tr -d ' ')}
echo "seed $seed"

# config NAME LINE...: write a configuration with fast elections.
config() {
	config_file=$work/$1.yaml
	shift
	{
		printf 'raft:\n  election_timeout_ms: 50\n  heartbeat_ms: 10\n'
		printf '%s\n' "$@"
	} >"$config_file"
}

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

spawn_daemon() {
	tallyd -c "$1" -D "$daemon_dir/data" -s "$daemon_dir/sock" \
		>>"$daemon_dir/log" 2>&1 &
	daemon_pid=$!
	daemon_pids="$daemon_pids $daemon_pid"
}

# crash NAME KILLS CONFIG
crash() {
	start_daemon "$work/$1" -c "$3"
	start_writers "$seed" 6
	kills=0
	schedule "$2" >"$work/schedule"
	while read -r seconds from; do
		[ "$from" = start ] || wait_for daemon_is_ready
		# This sleep times the fault; it does not wait for a condition.
		sleep "$seconds"
		kill -0 "$daemon_pid" || fail "tallyd exited unexpectedly"
		kill_daemon
		kill -0 "$writers_pid" || break
		spawn_daemon "$3"
		kills=$((kills + 1))
	done <"$work/schedule"
	wait_for daemon_is_ready
	stop_writers
	echo "$1: $kills kills"
	[ "$kills" -eq "$2" ] || fail "the writers exited too early"
}

status_of() {
	tally --json status | sed 's/.*"revision":\([0-9]*\),.*"state_hash":"\([0-9a-f]*\)".*/\1 \2/'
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
	before=$(status_of)
	kill_daemon
	mkdir "$work/replay"
	cp -r "$work/whole/data" "$work/replay/data"
	cp "$work/initial.mdb" "$work/replay/data/state/data.mdb"
	start_daemon "$work/replay" -c "$1"
	after=$(status_of)
	echo "revision and state hash $before, replayed $after"
	[ "$before" = "$after" ] || fail "a replay of the log produced a different state"
	stop_daemon
}

config whole '  snapshot_entries: 1000000000' '  snapshot_log_bytes: 1T'
config cut '  snapshot_entries: 50' '  snapshot_log_bytes: 64K'
start_daemon "$work/whole" -c "$work/whole.yaml"
stop_daemon
cp "$work/whole/data/state/data.mdb" "$work/initial.mdb"
crash whole 50 "$work/whole.yaml"
replay "$work/whole.yaml"
crash cut 25 "$work/cut.yaml"
# The beginning of the log must have been removed.
set -- "$work"/cut/data/raft/snapshot-*.meta
[ -e "$1" ] || fail "there was no snapshot"
set -- "$work"/cut/data/raft/0000000000000001-*
[ ! -e "$1" ] || fail "the log was not truncated: $*"
stop_daemon

#!/bin/sh
# SPDX-License-Identifier: Apache-2.0
# Injected disk errors (inject.c). A failed write or sync terminates tallyd with
# a message naming the file, and no acknowledged write is lost (writers.c). A
# full disk is not fatal, and requests time out on a hung disk.
set -eu
. "${top_srcdir:?}/tests/lib/sh/common.sh"
use_socket # faults of a node's disk

export TALLY_MIN_FREE_BYTES=0 TALLY_RAFT_SNAPSHOT_ENTRIES=100
export TALLY_RAFT_ELECTION_TIMEOUT_MS=50 TALLY_RAFT_HEARTBEAT_MS=10

# Start without waiting, with an empty log.
spawn_faulty() {
	rm -f "$work/a/log"
	with_faults spawn_daemon "$work/a"
}

start_faulty() {
	spawn_faulty
	wait_for daemon_is_ready
}

# The writers verify their data when they stop.
expect_no_lost_write() {
	start_faulty
	stop_writers
	stop_daemon
}

# expect_death FILE: tallyd exited with a message that names FILE.
expect_death() {
	wait_for has_exited "$daemon_pid"
	exit_status=0
	reap "$daemon_pid" || exit_status=$?
	[ "$exit_status" -ne 0 ] || fail "tallyd exited with status 0"
	[ "$exit_status" -ne 137 ] || fail "tallyd was killed"
	grep -q " \(ERROR\|CRITICAL\) .*$1" "$work/a/log" ||
		fail "no message names $1: $(cat "$work/a/log")"
}

expect_writers_running() {
	kill -0 "$writers_pid" || fail "the writers exited: $(cat "$work/writers")"
}

has_died_of_a_write() {
	expect_writers_running
	has_exited "$daemon_pid"
}

# The writers alone would need over 10,000 writes to fill a segment of the log.
has_died_of_a_large_write() {
	head -c 900000 /dev/urandom | tally --timeout 2s set filler - 2>/dev/null || :
	has_died_of_a_write
}

# expect_fatal RULE: the rule terminates a running tallyd.
expect_fatal() {
	start_faulty
	inject "$@"
	wait_for "${has_died:-has_died_of_a_write}"
	expect_death "$work/a/data/$(dirname "$2.")"
	end_injection
	expect_writers_running
}

test_a_failed_write_or_sync_is_fatal_and_loses_nothing() {
	start_faulty
	start_writers 1 4
	stop_daemon
	skips='0 1 7' # calls that succeed before the error
	[ "${TEST_FULL-}" != 1 ] || skips='0 1 2 7 30'
	for skip in $skips; do
		expect_fatal write raft/open- eio "$skip"
		expect_fatal write state/data.mdb eio "$skip"
		expect_fatal sync state/data.mdb eio "$skip"
	done
	expect_fatal write raft/open- short 3
	has_died=has_died_of_a_large_write # only a finished segment is synced
	expect_fatal sync raft eio
	expect_no_lost_write
}

# expect_failed_start FILE RULE: the first start fails with a message naming
# FILE, and the next start succeeds.
expect_failed_start() {
	first_file=$1
	shift
	rm -rf "$work/a/data"
	inject "$@"
	spawn_faulty
	expect_death "$work/a/data/$first_file"
	end_injection
	start_faulty
	stop_daemon
}

test_a_failed_first_start_can_be_repeated() {
	for call in write sync; do
		expect_failed_start node.json "$call" node.json eio
		expect_failed_start raft "$call" raft/metadata eio
		expect_failed_start raft "$call" raft/tmp- eio
	done
	expect_failed_start raft sync raft eio 2
	expect_failed_start raft allocate .probe eio
	expect_failed_start state sync data.mdb eio
	expect_failed_start state write data.mdb eio
	# Likewise after a kill, before the first entry was logged and marked.
	rm -rf "$work/a/data/raft/0"* "$work/a/data/raft/open-"* \
		"$work/a/data/state" "$work/a/data/log-mark"
	start_faulty
	tally set there 1
	stop_daemon
	rm -rf "$work/a/data/raft/0"* "$work/a/data/raft/open-"*
	spawn_faulty
	expect_death "$work/a/data/raft is empty"
}

# stall HOW: write until a committed entry cannot be stored.
stall() {
	stall_n=0
	inject write state/data.mdb "$1"
	until is_stalled; do
		stall_n=$((stall_n + 1))
		kill -0 "$daemon_pid" || fail "tallyd exited on a full disk"
		[ "$stall_n" -lt 100 ] || fail "there is still space"
		tally --timeout 1 set "fill/$stall_n" - <"$work/value" \
			>"$work/out" 2>&1 || :
	done
}

is_stalled() {
	tally --json status | grep -q 'committed writes wait for space'
}

# expect_code STATUS CODE
expect_code() {
	{ [ "$http_status" = "$1" ] &&
		grep -q "\"code\":\"$2\"" "$work/out"; } ||
		fail "unexpected response: $http_status $(cat "$work/out"), not $1 $2"
}

# expect_read KEY CONSISTENCY VALUE
expect_read() {
	request "get?key=$1&consistency=$2"
	[ "$http_status" = 200 ] || fail "a $2 read of $1: $http_status"
	expect_out "{\"data\":\"$3\"}"
}

# write_uncommitted RULE: change the key k from "old" to "new" while the rule
# prevents the store from committing. Fails if a background commit, such as that
# of the audit trail's anchor, meets the rule first.
write_uncommitted() {
	end_injection
	tally set k old &&
		tally dump >/dev/null && # commits the store
		inject "$@" &&
		tally --timeout 2 set k new
}

# Succeed if a local read of k is refused. It must never return the old value.
read_is_refused() {
	request 'get?key=k&consistency=local'
	! grep -q '"data":"old"' "$work/out" || : >"$work/stale"
	[ "$http_status" != 200 ] || [ -e "$work/stale" ]
}

# Reads of one key never miss a write that the store cannot commit.
test_uncommitted_reads() {
	start_faulty
	tally set unchanged 1
	wait_for write_uncommitted sync state/data.mdb enospc
	wait_for is_stalled
	for consistency in local linearizable; do
		expect_read k "$consistency" new
		expect_read unchanged "$consistency" 1
	done
	# The revision reported for an unchanged key must be readable without a commit.
	revision=$(http "get?key=unchanged&consistency=local&min_revision=1" -I |
		sed -n 's/^X-Tally-Revision: *\([0-9]*\).*/\1/p')
	request "iterate/prefix?prefix=k&consistency=local&min_revision=${revision:?}"
	[ "$http_status" = 200 ] || fail "a listing: $http_status"
	end_injection
	wait_for not is_stalled

	wait_for write_uncommitted sync state/data.mdb hang
	wait_for read_is_refused
	[ ! -e "$work/stale" ] || fail "a local read returned the old value"
	expect_code 503 TALLY_EAGAIN
	expect_read unchanged local 1
	end_injection
	prints new tally get --local k
	stop_daemon
}

# Committed writes wait for space, growth is refused, and reads continue.
run_out_of_space() {
	start_faulty
	start_writers 1 4
	tally set kept 1
	tally set gone 1
	for how in enospc short; do
		stall "$how"
		request set -d '{"key":"more","value":"x"}'
		expect_code 507 TALLY_EFULL
		expect_read kept local 1
		expect_read kept linearizable 1
		# A read of many keys needs a commit, so it cannot be current.
		request "iterate/prefix?prefix=fill/"
		expect_code 503 TALLY_EAGAIN
		request delete -d '{"key":"gone"}'
		case $http_status in
		200) ;;
		504) expect_code 504 TALLY_EUNKNOWN ;;
		*) fail "a delete got $http_status" ;;
		esac
		end_injection
		wait_for not is_stalled
		wait_for tally set more x # follows the delete in the log
		expect_status 1 tally get gone
		expect_writers_running
	done
	# Kill the stalled daemon.
	stall short
	kill_daemon
	end_injection
}

# Start without space for a log segment.
start_without_space() {
	inject allocate raft/open- enospc
	spawn_faulty
	wait_for tally --timeout 1 ping
	expect_read kept local 1
	end_injection
	wait_for daemon_is_ready
	wait_for tally set more y
	expect_writers_running
	stop_daemon
}

test_a_full_disk_is_not_fatal() {
	head -c 300000 /dev/urandom >"$work/value"
	run_out_of_space
	start_without_space
	expect_no_lost_write
}

# A write whose log entry is not durable in time has an unknown outcome. It
# takes effect when the disk resumes.
test_a_write_to_a_hung_disk_times_out() {
	start_faulty
	start_writers 1 4
	wait_for status_is '.visible_revision > 100'
	# The writers must not occupy the in-flight slots, or this write would
	# be refused instead.
	pause_process "$writers_pid"
	tally set early 1 # their pending writes have completed now
	inject write raft/open- hang
	request set -d '{"key":"late","value":"1"}'
	expect_code 504 TALLY_EUNKNOWN
	end_injection
	kill -CONT "$writers_pid"
	wait_for tally get late
	prints 1 tally get late
	stop_daemon
	expect_no_lost_write
}

run_tests "$@"

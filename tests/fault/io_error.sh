#!/bin/sh
# SPDX-License-Identifier: Apache-2.0
# Injected disk errors (inject.c). A failed write or sync terminates tallyd with
# a message naming the file, and no acknowledged write is lost (writers.c). A
# full disk is not fatal, and requests time out on a hung disk.
set -eu
# shellcheck source=tests/lib/sh/common.sh
. "${top_srcdir:?}/tests/lib/sh/common.sh"

# Use a separate log per case.
spawn_daemon() {
	: >"$work/a/log"
	# shellcheck disable=SC2086 # options
	LD_PRELOAD=${top_builddir:?}/tests/fault/inject.so INJECT_FILE=$work/rule \
		ASAN_OPTIONS=${ASAN_OPTIONS:-}:verify_asan_link_order=0:detect_leaks=0 \
		tallyd -c "$work/yaml" -D "$work/a/data" -s "$work/a/sock" \
		>>"$work/a/log" 2>&1 &
	daemon_pid=$!
	daemon_pids="$daemon_pids $daemon_pid"
}

# Install a rule for inject.c atomically.
rule() {
	echo "$*" >"$work/rule.new"
	mv "$work/rule.new" "$work/rule"
}

no_rule() {
	rm -f "$work/rule"
}

has_exited() {
	! kill -0 "$daemon_pid"
}

# expect_exit FILE: tallyd exited with a message that names FILE.
expect_exit() {
	wait_for has_exited
	exit_status=0
	wait "$daemon_pid" || exit_status=$?
	forget "$daemon_pid"
	[ "$exit_status" -ne 0 ] || fail "tallyd exited with status 0"
	[ "$exit_status" -ne 137 ] || fail "tallyd was killed"
	grep -q " \(ERROR\|CRITICAL\) .*$1" "$work/a/log" ||
		fail "no message names $1: $(cat "$work/a/log")"
}

expect_writers_running() {
	kill -0 "$writers_pid" || fail "the writers exited: $(cat "$work/writers")"
}

# expect_fatal RULE: the rule terminates a running tallyd.
expect_fatal() {
	spawn_daemon
	wait_for daemon_is_ready
	rule "$@"
	expect_exit "$work/a/data/$(dirname "$2.")"
	no_rule
	expect_writers_running
}

test_errors() {
	for skip in 0 1 2 7 30; do
		expect_fatal write raft/open- eio "$skip"
		expect_fatal write state/data.mdb eio "$skip"
		expect_fatal sync state/data.mdb eio "$skip"
	done
	expect_fatal write raft/open- short 3
	# each snapshot finishes a segment
	expect_fatal sync raft eio
	# Start and stop once without a fault.
	spawn_daemon
	wait_for daemon_is_ready
	expect_writers_running
	stop_daemon
}

# expect_failed_start FILE RULE: the first start fails with a message naming
# FILE, and the next start succeeds.
expect_failed_start() {
	first_file=$1
	shift
	rm -rf "$work/a/data"
	rule "$@"
	spawn_daemon
	expect_exit "$work/a/data/$first_file"
	no_rule
	spawn_daemon
	wait_for daemon_is_ready
	stop_daemon
}

test_first_start() {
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
	spawn_daemon
	wait_for daemon_is_ready
	tally set there 1
	stop_daemon
	rm -rf "$work/a/data/raft/0"* "$work/a/data/raft/open-"*
	spawn_daemon
	expect_exit "$work/a/data/raft is empty"
	rm -rf "$work/a/data"
}

# stall HOW: write until a committed entry cannot be stored.
stall() {
	stall_n=0
	rule write state/data.mdb "$1"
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

is_not_stalled() {
	! is_stalled
}

# post ROUTE BODY: status in $http_status, response in $work/out.
post() {
	http_status=$(curl -sS --max-time 30 --unix-socket "$TALLY_SOCKET" \
		-o "$work/out" -w '%{http_code}' --data-binary "$2" \
		"http://tally/db/api/v1/$1")
}

# get_status KEY CONSISTENCY
get_status() {
	http_status=$(curl -sS --max-time 30 --unix-socket "$TALLY_SOCKET" \
		-o "$work/out" -w '%{http_code}' \
		"http://tally/db/api/v1/get?key=$1&consistency=$2")
}

# expect_code STATUS CODE
expect_code() {
	{ [ "$http_status" = "$1" ] &&
		grep -q "\"code\":\"$2\"" "$work/out"; } ||
		fail "unexpected response: $http_status $(cat "$work/out"), not $1 $2"
}

# expect_read KEY CONSISTENCY VALUE
expect_read() {
	get_status "$1" "$2"
	[ "$http_status" = 200 ] || fail "a $2 read of $1: $http_status"
	expect_out "{\"data\":\"$3\"}"
}

# write_uncommitted RULE: change the key k from "old" to "new" while the rule
# prevents the store from committing. Fails if a background commit, such as that
# of the audit trail's anchor, meets the rule first.
write_uncommitted() {
	no_rule
	tally set k old &&
		tally dump >/dev/null && # commits the store
		rule "$@" &&
		tally --timeout 2 set k new
}

# Succeed if a local read of k is refused. It must never return the old value.
read_is_refused() {
	get_status k local
	! grep -q '"data":"old"' "$work/out" || : >"$work/stale"
	[ "$http_status" != 200 ] || [ -e "$work/stale" ]
}

# Reads of one key never miss a write that the store cannot commit.
test_uncommitted_reads() {
	spawn_daemon
	wait_for daemon_is_ready
	tally set unchanged 1
	wait_for write_uncommitted sync state/data.mdb enospc
	wait_for is_stalled
	for consistency in local linearizable; do
		expect_read k "$consistency" new
		expect_read unchanged "$consistency" 1
	done
	# The revision reported for an unchanged key must be readable without a commit.
	revision=$(curl -sSI --unix-socket "$TALLY_SOCKET" \
		"http://tally/db/api/v1/get?key=unchanged&consistency=local&min_revision=1" |
		sed -n 's/^X-Tally-Revision: *\([0-9]*\).*/\1/p')
	http_status=$(curl -sS --unix-socket "$TALLY_SOCKET" \
		-o "$work/out" -w '%{http_code}' \
		"http://tally/db/api/v1/iterate/prefix?prefix=k&consistency=local&min_revision=${revision:?}")
	[ "$http_status" = 200 ] || fail "a listing: $http_status"
	no_rule
	wait_for is_not_stalled

	wait_for write_uncommitted sync state/data.mdb hang
	wait_for read_is_refused
	[ ! -e "$work/stale" ] || fail "a local read returned the old value"
	expect_code 503 TALLY_EAGAIN
	expect_read unchanged local 1
	no_rule
	expect_out_is new tally get --local k
	stop_daemon
	rm -rf "$work/a/data"
}

# Committed writes wait for space, growth is refused, and reads continue.
test_full() {
	spawn_daemon
	wait_for daemon_is_ready
	tally set kept 1
	tally set gone 1
	for how in enospc short; do
		stall "$how"
		post set '{"key":"more","value":"x"}'
		expect_code 507 TALLY_EFULL
		expect_read kept local 1
		expect_read kept linearizable 1
		# A read of many keys needs a commit, so it cannot be current.
		http_status=$(curl -sS --max-time 30 --unix-socket "$TALLY_SOCKET" \
			-o "$work/out" -w '%{http_code}' \
			"http://tally/db/api/v1/iterate/prefix?prefix=fill/")
		expect_code 503 TALLY_EAGAIN
		post delete '{"key":"gone"}'
		case $http_status in
		200) ;;
		504) expect_code 504 TALLY_EUNKNOWN ;;
		*) fail "a delete got $http_status" ;;
		esac
		no_rule
		wait_for is_not_stalled
		wait_for tally set more x # follows the delete in the log
		expect_status 1 tally get gone
		expect_writers_running
	done
	# Kill the stalled daemon.
	stall short
	kill_daemon
	no_rule
}

# Start without space for a log segment.
test_start_without_space() {
	rule allocate raft/open- enospc
	spawn_daemon
	wait_for tally --timeout 1 ping
	expect_read kept local 1
	no_rule
	wait_for daemon_is_ready
	wait_for tally set more y
	expect_writers_running
	stop_daemon
}

# A write whose log entry is not durable in time has an unknown outcome. It
# takes effect when the disk resumes.
test_hang() {
	spawn_daemon
	wait_for daemon_is_ready
	# The writers must not occupy the in-flight slots, or this write would
	# be refused instead.
	kill -STOP "$writers_pid"
	tally set early 1 # their pending writes have completed now
	rule write raft/open- hang
	post set '{"key":"late","value":"1"}'
	expect_code 504 TALLY_EUNKNOWN
	no_rule
	kill -CONT "$writers_pid"
	wait_for tally get late
	expect_out_is 1 tally get late
	expect_writers_running
	stop_daemon
}

expect_out_is() {
	expected_out=$1
	shift
	expect_status 0 "$@"
	expect_out "$expected_out"
}

mkdir "$work/a"
TALLY_SOCKET=$work/a/sock
export TALLY_SOCKET
printf '%s\n' 'min_free_bytes: 0' 'raft:' '  election_timeout_ms: 50' \
	'  heartbeat_ms: 10' '  snapshot_entries: 100' >"$work/yaml"
head -c 300000 /dev/urandom >"$work/value"
test_first_start
test_uncommitted_reads
start_writers 1 4
test_errors
test_full
test_start_without_space
test_hang
spawn_daemon
wait_for daemon_is_ready
stop_writers
stop_daemon

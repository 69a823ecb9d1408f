#!/bin/sh
# SPDX-License-Identifier: Apache-2.0
# Shutdown does not wait for a full disk. Entries that were committed but did
# not fit into the store are replayed at the next start.
set -eu
# shellcheck source=tests/lib/sh/common.sh
. "${top_srcdir:?}/tests/lib/sh/common.sh"

is_stalled() {
	grep -q 'committed writes wait for space' "$work/a/log"
}

has_exited() {
	! kill -0 "$daemon_pid"
}

mkdir "$work/a"
TALLY_SOCKET=$work/a/sock
export TALLY_SOCKET
LD_PRELOAD=${top_builddir:?}/tests/fault/inject.so INJECT_FILE=$work/rule \
	ASAN_OPTIONS=${ASAN_OPTIONS:-}:verify_asan_link_order=0:detect_leaks=0 \
	tallyd -D "$work/a/data" -s "$work/a/sock" >>"$work/a/log" 2>&1 &
daemon_pid=$!
daemon_pids=$daemon_pid
wait_for daemon_is_ready
# Commit everything, so that the next write is the first to find the disk full.
tally set before 1
tally dump >/dev/null
echo 'sync data.mdb enospc 0' >"$work/rule"
tally set a 1 # acknowledged once it is in the log
wait_for is_stalled
tally metrics | grep -q '^tally_fsm_apply_errors_total [1-9]' || fail "the stall is not counted"
kill -TERM "$daemon_pid"
wait_for has_exited
stop_status=0
wait "$daemon_pid" || stop_status=$?
forget "$daemon_pid"
[ "$stop_status" -eq 0 ] || fail "tallyd exited with status $stop_status"
# The reserve is released once and not recreated while the disk is full.
[ "$(grep -c 'releasing reserved space' "$work/a/log")" -eq 1 ] ||
	fail "the reserve was recreated while the disk was full"
start_daemon "$work/a"
expect_status 0 tally get a
stop_daemon

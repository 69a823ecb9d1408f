#!/bin/sh
# SPDX-License-Identifier: Apache-2.0
# Shutdown does not wait for a full disk. Entries that were committed but did
# not fit into the store are replayed at the next start.
set -eu
. "${top_srcdir:?}/tests/lib/sh/common.sh"
use_socket # faults of a node's disk

is_stalled() {
	grep -q 'committed writes wait for space' "$work/a/log"
}

with_faults start_daemon "$work/a"
# Commit everything, so that the next write is the first to find the disk full.
tally set before 1
tally dump >/dev/null
inject sync data.mdb enospc 0
tally set a 1 # acknowledged once it is in the log
wait_for is_stalled
tally metrics | grep -q '^tally_fsm_apply_errors_total [1-9]' || fail "the stall is not counted"
kill -TERM "$daemon_pid"
wait_for has_exited "$daemon_pid"
reap "$daemon_pid" || fail "tallyd exited with status $?"
# The reserve is released once and not recreated while the disk is full.
[ "$(grep -c 'releasing reserved space' "$work/a/log")" -eq 1 ] ||
	fail "the reserve was recreated while the disk was full"
start_daemon "$work/a"
expect_status 0 tally get a
stop_daemon

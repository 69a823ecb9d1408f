#!/bin/bash
# SPDX-License-Identifier: Apache-2.0
# A mount reports that it has no change feed, and an unused one stops following
# writes without missing any.
set -eu
. "${top_srcdir:?}/tests/lib/sh/mount.sh"

log=$work/mount.fs/log

test_a_refused_feed_is_reported_and_retried() {
	start_configured node 'sessions: {max_connections: 1}'
	tally watch >/dev/null &
	local watcher=$!
	track "$watcher"
	wait_for metric_is tally_watch_streams 1
	start_mount mount
	wait_for grep -q 'cannot get a change feed; .*sessions.max_connections' "$log"
	end_process TERM "$watcher"
	wait_for is_caching mount
}

is_dormant_after_a_burst() {
	seq 100 | jq -sc '{then: map({op: "set", key: "burst/\(.)", value: "v"})}' |
		curl -sf --unix-socket "$TALLY_SOCKET" --json @- http://tally/db/api/v1/txn >/dev/null
	grep 'caching ' "$log" | tail -n 1 | grep -q 'caching paused'
}

has_resumed() {
	cat "$mnt/keys/file" && grep 'caching ' "$log" | tail -n 1 | grep -q 'caching enabled'
}

size_is() { [ "$(stat -L -c %s /dev/fd/3)" = "$1" ]; }

test_a_dormant_mount_misses_nothing() {
	start_daemon "$work/node"
	start_mount mount
	wait_for is_caching mount
	tally set file old
	tally set before 1
	[ "$(cat "$mnt/keys/file")" = old ] || fail "wrong value"
	exec 3<"$mnt/keys/before"
	size_is 1
	wait_for is_dormant_after_a_burst
	tally set file new
	curl -sf --unix-socket "$TALLY_SOCKET" -X POST \
		'http://tally/db/api/v1/fs/rename?from=before&to=after' >/dev/null
	[ "$(cat "$mnt/keys/file")" = new ] || fail "a dormant mount served an old value"
	wait_for has_resumed
	# The open file is followed under its new name.
	size_is 1
	printf 2 | curl -sf --unix-socket "$TALLY_SOCKET" --data-binary @- \
		-H 'Content-Type: application/octet-stream' \
		'http://tally/db/api/v1/fs/write?path=after&mode=at&offset=1' >/dev/null
	wait_for size_is 2
	exec 3<&-
	stop_mount
}

run_tests "$@"

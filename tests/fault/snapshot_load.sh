#!/bin/sh
# SPDX-License-Identifier: Apache-2.0
# A leader that cannot read its Raft snapshot for a new node keeps serving, and
# the node joins once the snapshot is readable.
set -eu
# shellcheck source=tests/lib/sh/common.sh
. "${top_srcdir:?}/tests/lib/sh/common.sh"
require curl jq

has_failed_or_exited() {
	grep -q 'cannot read the Raft snapshot' "$work/a/log" || ! kill -0 "$leader"
}

# Write 100 log entries, and succeed if the first entry has been discarded.
write_until_truncated() {
	curl -sSf --unix-socket "$TALLY_SOCKET" -d '{"value":"v"}' \
		'http://tally/db/api/v1/set?key=k[1-100]' &&
		tally --json log-truncate | jq -e '.first_index > 1'
}

make_secret
mkdir "$work/a" "$work/b"
TALLY_SOCKET=$work/a/sock
export TALLY_SOCKET
address=127.0.0.1:$(free_ports 1)
LD_PRELOAD=${top_builddir:?}/tests/fault/inject.so INJECT_FILE=$work/rule \
	ASAN_OPTIONS=${ASAN_OPTIONS:-}:verify_asan_link_order=0:detect_leaks=0 \
	tallyd -D "$work/a/data" -s "$TALLY_SOCKET" --secret-file "$work/secret" \
	--listen-peer "$address" >>"$work/a/log" 2>&1 &
leader=$!
daemon_pid=$leader
daemon_pids=$leader
wait_for daemon_is_ready
wait_for write_until_truncated

echo 'open raft/snapshot- eio' >"$work/rule"
tallyd -D "$work/b/data" -s "$work/b/sock" --secret-file "$work/secret" \
	--listen-peer 127.0.0.1:0 --role standby --join "$address" >>"$work/b/log" 2>&1 &
daemon_pids="$daemon_pids $!"
wait_for has_failed_or_exited
kill -0 "$leader" || fail "the leader exited"
tally set during outage

rm "$work/rule"
wait_for tally -s "$work/b/sock" --timeout 1 get during
! grep -q 'crashed with signal' "$work/a/log" || fail "the leader crashed"

#!/bin/sh
# SPDX-License-Identifier: Apache-2.0
# On SIGTERM with requests in progress, the daemon exits cleanly and in time. An
# interrupted backup is not listed.
set -eu
. "${top_srcdir:?}/tests/lib/sh/common.sh"

echo 'drain_timeout: 1' >"$work/yaml"

# under_way WHAT: start that work (see stop.py) and stop the daemon.
under_way() {
	mkfifo "$work/ready"
	python3 -B "$top_srcdir/tests/integ/stop.py" "$TALLY_SOCKET" "$1" \
		>"$work/ready" &
	client_pid=$!
	daemon_pids="$daemon_pids $client_pid"
	read -r line <"$work/ready" || fail "$1: the client failed"
	[ "$line" = ready ] || fail "$1: $line"
	stop_daemon
	wait "$client_pid" || fail "$1: the client found something wrong"
	forget "$client_pid"
	rm "$work/ready"
}

for what in backup everything; do
	start_daemon "$work/a" -c "$work/yaml"
	under_way "$what"
done
start_daemon "$work/a" -c "$work/yaml"
# Only backups that completed before the exit remain.
tally backup list >"$work/list"
ids=$(sed -n 's/^\([^ ]*\) *complete .*/\1/p' "$work/list")
[ "$(tally backup show latest | grep -c '^state *complete$')" -eq 1 ] ||
	fail "$(cat "$work/list")"
! grep -q running "$work/list" || fail "$(cat "$work/list")"
for id in $ids; do
	expect_status 0 tally backup verify "$id"
done
stop_daemon

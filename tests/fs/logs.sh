#!/bin/bash
# SPDX-License-Identifier: Apache-2.0
# The files in logs/ can be read and followed with ordinary tools.
set -eu
. "${top_srcdir:?}/tests/lib/sh/mount.sh"
use_socket # monitoring
require busybox curl jq

export TALLY_LOG_ACCESS=yes
start_daemon "$work/node"
start_mount mnt
logs=$mnt/logs

follow() { # OUTPUT, COMMAND...
	"${@:2}" >"$work/$1" 2>"$work/$1.err" &
	track $!
}
# Log a line with a number in it, and wait until every follower has it once.
mark() {
	tally config log.slow_ms "$1" >/dev/null
	for output in gnu by_name busybox; do
		wait_for grep -q "\"value\":\"$1\"" "$work/$output"
		jq -es "map(select(.value == \"$1\")) | length == 1" "$work/$output" >/dev/null ||
			fail "$output repeats or tears lines"
		[ ! -s "$work/$output.err" ] || fail "$output: $(cat "$work/$output.err")"
	done
}
get() { curl -s --unix-socket "$TALLY_SOCKET" "http://tally/db/api/v1/get?key=$1" >/dev/null; }

[ "$(cd "$logs" && echo *)" = 'access audit security server slow' ] || fail "the listing"
tally --json logs --lines 10000 | cmp - "$logs/server"
[ "$(stat -c %s "$logs/server")" = "$(tally --json logs --lines 10000 | wc -c)" ] || fail "the size"
[ "$(tail -n 2 "$logs/server")" = "$(tally --json logs --lines 2)" ] || fail "tail"
expect_errno EPERM dd of="$logs/server" status=none <<<forged

follow gnu tail -s 0.1 -f "$logs/server"
follow by_name tail -s 0.1 -F "$logs/server"
follow busybox busybox tail -f "$logs/server"
follow failures tail -s 0.1 -f "$logs/security"
follow audit tail -s 0.1 -f "$logs/audit"
mark 70001
curl -s -H 'Authorization: Bearer wrong' --unix-socket "$TALLY_SOCKET" http://tally/status >/dev/null
wait_for grep -q authentication_failed "$work/failures"
echo value >"$mnt/keys/audited"
wait_for grep -q '"audited"' "$work/audit"

# Each read logs more lines at this level, but a copy still ends.
echo http=debug >"$mnt/ctl/log-level"
timeout -s KILL 100 cat "$logs/server" | jq -es 'any(.level == "DEBUG")' >/dev/null
tar cf "$work/log.tar" -C "$logs" server || fail "tar of a growing log"
echo info >"$mnt/ctl/log-level"

# Old lines are discarded while a file is open.
follow access tail -s 0.1 -n 1 -f "$logs/access"
wait_for test -s "$work/access"
exec 3<"$logs/access"
long=$(printf '%0230d/' 0 0)
for round in 1 2 3; do
	get "$round/${long}[1-1000]"
	wait_for grep -q "\"$round/${long}1000\"" "$work/access"
done
[ "$(jq -r '.key // empty' "$work/access" | grep -c "$long")" = 3000 ] || fail "tail -f missed lines"
[ ! -s "$work/access.err" ] || fail "$(cat "$work/access.err")"
jq -es "any(.key == \"3/${long}1000\") and all(.key != \"1/${long}1\")" <&3 >/dev/null ||
	fail "a slow reader does not continue with the oldest line"
exec 3<&-
[ "$(tail -n 100 "$logs/access" | jq -s length)" = 100 ] || fail "tail of a full log"

# Followers outlast the daemon and the mount's worker.
stop_daemon
start_daemon "$work/node"
mark 70002
if can_resend; then
	kill -KILL "$(pgrep -P "$mount_pid")"
	mark 70003
fi

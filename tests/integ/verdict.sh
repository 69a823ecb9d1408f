#!/bin/sh
# SPDX-License-Identifier: Apache-2.0
# The verdict follows thresholds, a lost member and a lost quorum, and reaches
# `tally status`, the log and the service manager.
set -eu
. "${top_srcdir:?}/tests/lib/sh/common.sh"
. "$top_srcdir/tests/lib/sh/cluster.sh"
use_socket # monitoring
require curl jq python3

status_has() { # N FILTER
	on "$1" --json status | jq -e "$2"
}

shows() { # N PATTERN
	on "$1" status >"$work/out"
	grep -qE "$2" "$work/out" || fail "no $2 in: $(cat "$work/out")"
}

python3 -u -c '
import socket, sys
s = socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM)
s.bind(sys.argv[1])
while True:
    print(s.recv(4096).decode())' "$work/notify" >"$work/notified" &
track $!
wait_for test -S "$work/notify"

# --- a node that cannot join, and one without peers
launch 4 --name n4 --join "$(peer 5)"
wait_for status_has 4 '.verdict == "unavailable" and .reasons[0].kind == "not_serving"'
shows 4 '^critical +not_serving on n4: joining'
expect_status 2 on 4 status --check
expect_out 'TALLY CRITICAL - unavailable: not_serving on n4'
on 4 top | grep -q '^UNAVAILABLE  n4, joining' || fail "$(on 4 top)"
crash 4
expect_status 2 on 4 --timeout 1 status --check
grep -q '^TALLY CRITICAL - cannot connect' "$work/out" || fail "$(cat "$work/out")"
expect_status 3 on 4 status --check --no-such-option
start_daemon "$work/alone"
tally dashboard | grep -q 'on a standalone node' || fail "$(tally dashboard)"
stop_daemon

wrapper="env NOTIFY_SOCKET=$work/notify TALLY_MAX_CONNS=20" launch 1 --name n1
wrapper=
wait_for readyz_is 1 200
launch 2 --name n2 --join "$(peer 1)"
launch 3 --name n3 --join "$(peer 1)"
wait_for_three_voters

# The machine's own disk may be more than 80% full.
wait_for status_has 1 '.verdict == "healthy" or all(.reasons[]; .kind == "disk_high")'
shows 1 '^cluster +3 of 3 voters healthy, tolerates 1 failure,'
shows 1 '^store +[0-9,]+ entr(y|ies), [0-9.]+ [KM]?i?B of 8.0 GiB'
shows 1 '^backup +none$'
[ "$(sed '/^backup /d; /^$/q' "$work/out" | wc -l)" -le 8 ] || fail "the summary is too long"

# --- a threshold
python3 -c '
import signal, socket, sys
held = [socket.socket(socket.AF_UNIX) for _ in range(11)]
for s in held:
    s.connect(sys.argv[1])
    s.sendall(b"GET /db/api/v1/watch HTTP/1.1\r\nHost: tally\r\n\r\n")
signal.pause()' "$work/n1/sock" &
clients=$!
daemon_pids="$daemon_pids $clients"
wait_for status_has 1 '.verdict == "degraded" and any(.reasons[]; .kind == "connections_high")'
shows 1 '^warning +connections_high on n1: 1[1-3] of 20 client connections'
shows 1 'Next step: close idle clients'
logged 1 'threshold exceeded.*connections_high'
wait_for grep -q '^STATUS=degraded, .*: connections_high on n1$' "$work/notified"
on 1 doctor | grep '^WARN connections_high on n1: .*; close idle clients' ||
	fail "doctor omits the threshold"
kill "$clients"
wait_for status_has 1 'all(.reasons[]; .kind != "connections_high")'

# --- an alarm of another member appears in every view
view() { # PATH
	curl -fsS --unix-socket "$work/n1/sock" "http://tally$1"
}
id=$(on 2 --json status | jq -r .node_id)
on 2 drain
wait_for status_has 1 '.verdict == "degraded" and any(.reasons[]; .kind == "draining" and .name == "n2")'
shows 1 '^warning +draining on n2: '
expect_status 1 on 1 status --check
grep -q '^TALLY WARNING - degraded: .*draining on n2' "$work/out" || fail "$(cat "$work/out")"
expect_status 1 on 1 doctor
view /dashboard >>"$work/out"
view /metrics >>"$work/out"
for line in '^WARN the status is degraded$' '^WARN alarm draining on n2 ' \
	'^DEGRADED  n1, ' '^warning: n2: ' "^tally_alarm{kind=.draining.,id=.$id.,name=.n2.} 1" \
	"^tally_peer_up{id=.$id.} 1" "^tally_peer_match_index{id=.$id.} [1-9]" \
	'^# TYPE tally_staleness_seconds gauge'; do
	grep -q "$line" "$work/out" || fail "no $line in: $(cat "$work/out")"
done
view '/dashboard?format=json' | jq -e --arg alarm "draining:$id" '
	.node.verdict == "degraded" and any(.node.alarms[]; . == $alarm) and
	.node.alarm_details == .cluster.alarm_details'
wait_for grep -q '^STATUS=degraded, .*: draining on n2$' "$work/notified"
on 2 undrain

# --- a lost member, and a lost quorum
crash 3
wait_for status_has 1 '.verdict == "degraded" and
	any(.reasons[]; .kind == "unreachable" and .name == "n3") and
	any(.reasons[]; .kind == "no_redundancy")'
crash 2
wait_for status_has 1 '.verdict == "unavailable" and .reasons[0].kind == "no_leader"'
shows 1 '^status +unavailable$'
shows 1 'Next step: start or reconnect a majority'
! grep -E '.{80}' "$work/out" || fail "a line is too wide"
wait_for grep -q '^STATUS=unavailable, ' "$work/notified"
wait_for status_has 1 '.healthy_voters < 2'
expect_status 2 on 1 doctor
expect_match 'of 3 voters are healthy, which is not a majority'

#!/bin/bash
# SPDX-License-Identifier: Apache-2.0
# The dashboard in the mount and the CLI, and `tally top` in a terminal.
# shellcheck disable=SC2016 # the commands in tmux have their own variables
set -eu
. "${top_srcdir:?}/tests/lib/sh/mount.sh"
. "$top_srcdir/tests/lib/sh/cluster.sh"
use_socket # monitoring
require tmux jq
export LC_ALL=C.UTF-8

term() { tmux -u -f /dev/null -S "$work/tmux" "$@"; }
on_screen() { term capture-pane -p | tee "$work/screen" | grep -qE -- "$1"; }
shows() { grep -qE -- "$1" "$mnt/dashboard"; }

keep_leader
start_cluster
use 1
start_mount mnt

# --- one screen, with the figures of known operations
umask 077
mkdir "$work/files"
(cd "$work/files" && seq 1200 | xargs touch)
tally import "$work/files" files >/dev/null
tally key create a --role admin >/dev/null
for _ in 1 2; do tally --json key create r --role readonly | jq -r .key >"$work/reader"; done
create_tenants shop
tally --json -t shop key create s | jq -r .key >"$work/shop"
expect_status 1 tally cas files/1 wrong new
wait_for shows 'Aborted +1 '
cp "$mnt/dashboard" "$work/out"
cat "$work/out"
for section in STORE CONNECTIONS REPLICATION AUTHENTICATION TRANSACTIONS BACKUPS; do
	expect_match "─ $section ─"
done
expect_match 'Uptime: [0-9ms ]+ \([0-9-]{10} [0-9:]{8} UTC\)$'
expect_match 'Entries +1,2[0-9][0-9] '
expect_match 'Admin keys +1 '
expect_match 'Read-only +2 '
expect_match ' leader +alive +lag 0 ms \(excellent\)'
expect_match 'Last +none known'
[ "$(wc -l <"$work/out")" -le 24 ] || fail "it has too many lines"
[ "$(wc -L <"$work/out")" -le 79 ] || fail "it is too wide"
! grep '^[│┌├└]' "$work/out" | grep -vE '^.{79}$' || fail "the frame is ragged"
tally -s "$work/n2/sock" backup new >/dev/null
wait_for shows 'Last +[0-9ms ]+ ago'
for n in 1 2; do
	tally -s "$work/n$n/sock" --json dashboard | jq -e ".backups.last_bytes == $(wc -c <"$mnt/backups/latest/data")"
done

# --- the other forms
LC_ALL=C expect_status 0 tally dashboard
expect_match '^\+- STORE -+\+- CONNECTIONS -+\+$'
! LC_ALL=C grep -h '[^ -~]' "$work/out" "$mnt/cluster/dashboard.ascii" || fail "not ASCII"
jq -e '.authentication.readonly == 2 and (.cluster.members | length) == 3' "$mnt/cluster/dashboard.json"
grep -qxE 'healthy|degraded' "$mnt/cluster/verdict"
grep -qxE '[0-9]+' "$mnt/cluster/max_lag_ms"
grep -qx excellent "$mnt/cluster/leader/lag_verdict"
expect_status 0 tally -k "$work/reader" top
expect_match 'Shown only to administrators'
expect_status 1 tally -k "$work/shop" dashboard
expect_status 2 tally top 0
expect_status 3 tally -s "$work/none" --timeout 1 top

# --- tally top
term new-session -d -x 80 -y 24 -c "$work" sh -c \
	'stty -g >before; tally top; code=$?; stty -g >after; echo "exit $code"; exec cat'
daemon_pids="$daemon_pids $(term display-message -p '#{pid}')"
wait_for on_screen 'BUSIEST TENANTS'
(while tally -t shop set k v; do :; done) >/dev/null 2>&1 &
writer=$!
track "$writer"
wait_for on_screen '│ shop +[1-9][0-9,]*/s │'
wait_for on_screen ' [1-9][0-9,]* writes/s'
wait_for on_screen 'Latency +p50 [0-9.]+ m?s, p99'
cat "$work/screen"
kill "$writer"

term resize-window -x 40 -y 10
wait_for on_screen '^TallyFS'
term resize-window -x 80 -y 30
wait_for on_screen '^Press q to quit'

crash 3
wait_for on_screen '^DEGRADED'
wait_for on_screen 'Next step: start the node or fix the network \(see .tally status.\)$'
crash 1
wait_for on_screen '^DISCONNECTED'
TALLY_RAFT_ELECTION_TIMEOUT_MS=1000 start_node 1
has_reconnected() {
	on_screen '^TallyFS.*Uptime: ' && ! grep -q DISCONNECTED "$work/screen"
}
wait_for has_reconnected

term send-keys q
wait_for on_screen '^exit 0$'
! on_screen STORE || fail "top has left its screen in the terminal"
cmp "$work/before" "$work/after" || fail "top has changed the terminal's modes"
term kill-server
stop_mount

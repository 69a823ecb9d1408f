#!/bin/sh
# SPDX-License-Identifier: Apache-2.0
# /cluster reports a member's clock offset, and doctor warns about it.
set -eu
. "${top_srcdir:?}/tests/lib/sh/common.sh"
[ "${enable_sanitizers:?}" = no ] || {
	echo "the preloaded clock library conflicts with sanitizers"
	exit 77
}

make_secret
start_daemon "$work/n1" --listen-peer 127.0.0.1:0 --secret-file "$work/secret"
first=$(sed -n 's/.*peer link listening address=//p' "$work/n1/log")
mkdir "$work/n2"
INJECT_FILE=$work/rule LD_PRELOAD=${top_builddir:?}/tests/fault/inject.so \
	tallyd -D "$work/n2/data" -s "$work/n2/sock" \
	--listen-peer 127.0.0.1:0 --secret-file "$work/secret" \
	--join "$first" >"$work/n2/log" 2>&1 &
daemon_pids="$daemon_pids $!"

# doctor_says N PATTERN
doctor_says() {
	tally -s "$work/n$1/sock" doctor | grep -E "$2"
}

wait_for doctor_says 1 "^OK   the members' clocks agree within 500 ms"
wait_for doctor_says 2 "^OK   the members' clocks agree within 500 ms"
echo 'clock 7' >"$work/rule.new"
mv "$work/rule.new" "$work/rule"
wait_for doctor_says 1 '^WARN the clock of member [^ ]+ is [67][0-9]{3} ms ahead'
wait_for doctor_says 2 '^WARN the clock of member [^ ]+ is [67][0-9]{3} ms behind'

# A single node whose clock is a month ahead does not erase its history.
export INJECT_FILE="$work/rule"
start_daemon "$work/alone"
tally set k 1
stop_daemon
echo 'clock 2600000' >"$work/rule"
LD_PRELOAD=$top_builddir/tests/fault/inject.so \
	tallyd -D "$work/alone/data" -s "$TALLY_SOCKET" >>"$work/alone/log" 2>&1 &
daemon_pids="$daemon_pids $!"
wait_for tally set k 2
tally set --ttl 1 brief 1
wait_for sh -c 'tally metrics | grep -qx "tally_history_changes 4"' # it expired

#!/bin/sh
# SPDX-License-Identifier: Apache-2.0
# Gray failures: a hanging disk, a wrong clock, and expiry without a leader.
set -eu
# shellcheck source=tests/lib/sh/common.sh
. "${top_srcdir:?}/tests/lib/sh/common.sh"
require jq curl
# shellcheck source=tests/lib/sh/cluster.sh
. "$top_srcdir/tests/lib/sh/cluster.sh"
[ "${enable_sanitizers:?}" = no ] || {
	echo "the preloaded fault library conflicts with sanitizers"
	exit 77
}

# inject RULE: apply a rule of tests/fault/inject.c to node 1.
inject() {
	echo "$1" >"$work/rule.new"
	mv "$work/rule.new" "$work/rule"
}

# has_alarm N KIND NAME: node N reports this alarm for the named member.
has_alarm() {
	holds "$1" "any(.alarm_details[]; .kind == \"$2\" and .name == \"$3\")"
}

has_watcher() {
	curl -sf --unix-socket "$work/n$1/sock" http://tally/metrics |
		grep -q '^tally_watch_streams 1$'
}

make_leader() {
	wait_for on 2 leader transfer "$1"
	wait_for holds 2 ".leader_name == \"$1\""
	[ "$(on 2 --json leader show | jq -r .name)" = "$1" ] || fail "leader show lacks the name"
	[ "$(on 2 leader show | cut -d ' ' -f 3)" = "$1" ] || fail "leader show does not print the name"
}

test_clients_leave_a_hanging_disk() {
	make_leader n2
	on 2 set k old
	wait_for readyz_is 1 200
	tally -s "$all_sockets" watch k >"$work/watched" &
	watcher=$!
	daemon_pids="$daemon_pids $watcher"
	wait_for has_watcher 1

	inject 'write /raft/ hang 0'
	on 2 set k new
	# This write starts before the node has noticed the stall.
	expect_status 0 tally -s "$all_sockets" --timeout 60 bump count
	expect_out 1
	wait_for grep -q k "$work/watched"
	wait_for has_alarm 3 disk_stalled n1
	readyz_is 1 503 || fail "ready although its disk hangs"
	grep -q 'disk is not responding' "$work/readyz" || fail "$(cat "$work/readyz")"
	expect_status 0 tally -s "$all_sockets" get --local k
	expect_out new
	# A client without alternatives is still served.
	expect_status 0 on 1 get --local k
	curl -sf --unix-socket "$work/n3/sock" http://tally/metrics |
		grep -q '^tally_alarm{kind="disk_stalled",.*name="n1"} 1$' ||
		fail "the alarm is not in the metrics"
	on 3 doctor | grep -q '^\(WARN\|FAIL\) .*disk_stalled.* n1' ||
		fail "doctor does not report the alarm: $(on 3 doctor)"

	rm "$work/rule"
	wait_for_three_voters
	wait_for holds 3 '.alarms == []'
	kill "$watcher"
}

test_fast_clock_does_not_expire_keys() {
	on 2 setnx --ttl 3600 lock first
	inject 'clock 7200'
	wait_for has_alarm 2 clock_skew n1
	make_leader n1
	expect_status 1 on 1 setnx --ttl 3600 lock second
	expect_status 0 on 1 get lock
	expect_out first
	rm "$work/rule"
}

is_expired() {
	on 3 get --local token 2>&1 | grep -qi 'no such\|not found'
}

# Without a quorum, nothing can delete the key.
test_expired_key_is_not_served() {
	on 3 set --ttl 2 token secret
	crash 1 2
	wait_for is_expired
	wait_for readyz_is 3 503
}

list=$(peer 1),$(peer 2),$(peer 3)
wrapper="env INJECT_FILE=$work/rule LD_PRELOAD=${top_builddir:?}/tests/fault/inject.so"
for n in 1 2 3; do
	launch $n --name n$n --bootstrap-expect 3 --join "$list"
	wrapper=
done
wait_for_three_voters
test_clients_leave_a_hanging_disk
test_fast_clock_does_not_expire_keys
test_expired_key_is_not_served

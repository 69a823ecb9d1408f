#!/bin/sh
# SPDX-License-Identifier: Apache-2.0
# Gray failures: a hanging disk, a wrong clock, and expiry without a leader.
set -eu
. "${top_srcdir:?}/tests/lib/sh/common.sh"
use_socket # membership and replication
require jq curl
. "$top_srcdir/tests/lib/sh/cluster.sh"
require_no_sanitizers

form_cluster() {
	with_faults launch_member 1
	launch_member 2
	launch_member 3
	wait_until_formed
}

# sees_alarm N KIND NAME: node N reports this alarm for the named member.
sees_alarm() {
	holds "$1" "any(.alarm_details[]; .kind == \"$2\" and .name == \"$3\")"
}

make_leader() {
	wait_for on 2 leader transfer "$1"
	wait_for holds 2 ".leader_name == \"$1\""
	[ "$(on 2 --json leader show | jq -r .name)" = "$1" ] || fail "leader show lacks the name"
	[ "$(on 2 leader show | cut -d ' ' -f 3)" = "$1" ] || fail "leader show does not print the name"
}

test_clients_leave_a_hanging_disk() {
	keep_leader
	form_cluster
	make_leader n2
	on 2 set k old
	wait_for readyz_is 1 200
	tally -s "$all_sockets" watch k >"$work/watched" &
	watcher=$!
	track "$watcher"
	wait_for at 1 metric_is tally_watch_streams 1

	inject 'write /raft/ hang 0'
	on 2 set k new
	# This write starts before the node has noticed the stall.
	prints 1 tally -s "$all_sockets" --timeout 60 bump count
	wait_for grep -q k "$work/watched"
	wait_for sees_alarm 3 disk_stalled n1
	readyz_is 1 503 || fail "ready although its disk hangs"
	grep -q 'disk is not responding' "$work/readyz" || fail "$(cat "$work/readyz")"
	prints new tally -s "$all_sockets" get --local k
	# A client without alternatives is still served.
	expect_status 0 on 1 get --local k
	at 3 http /metrics |
		grep -q '^tally_alarm{kind="disk_stalled",.*name="n1"} 1$' ||
		fail "the alarm is not in the metrics"
	on 3 doctor | grep -q '^\(WARN\|FAIL\) .*disk_stalled.* n1' ||
		fail "doctor does not report the alarm: $(on 3 doctor)"

	end_injection
	wait_for_three_voters
	wait_for holds 3 '.alarms == []'
	kill "$watcher"
}

test_fast_clock_does_not_expire_keys() {
	keep_leader
	form_cluster
	make_leader n2
	on 2 setnx --ttl 3600 lock first
	inject 'clock 7200'
	wait_for sees_alarm 2 clock_skew n1
	make_leader n1
	expect_status 1 on 1 setnx --ttl 3600 lock second
	prints first on 1 get lock
	end_injection
}

is_expired() {
	on 3 get --local token 2>&1 | grep -qi 'no such\|not found'
}

# Without a quorum, nothing can delete the key.
test_expired_key_is_not_served() {
	form_cluster
	on 3 set --ttl 2 token secret
	crash 1 2
	wait_for is_expired
	wait_for readyz_is 3 503
}

run_tests "$@"

#!/bin/sh
# SPDX-License-Identifier: Apache-2.0
# CLI failover when a node dies or hangs: writes apply exactly once, with or
# without --id; reads see them on the next node; watches resume without gaps.
set -eu
. "${top_srcdir:?}/tests/lib/sh/common.sh"
. "$top_srcdir/tests/lib/sh/cluster.sh"
require jq

export TALLY_RAFT_ELECTION_TIMEOUT_MS=300 TALLY_RAFT_HEARTBEAT_MS=50
start_cluster
at 2 prepare_key default
export TALLY_SOCKET="$all_sockets"

tally mkdir w # or the watch would report its creation for an ordinary user
tally watch w --limit 60 >"$work/watched" 2>"$work/watch.err" &
watch=$!
track "$watch"
wait_for at 1 metric_is tally_watch_streams 1
for i in $(seq 60); do
	expect_status 0 tally set --id "set-$i" "w/$i" "$i"
	prints "$i" tally bump count 1
	wait_for tally get --local "w/$i"
	prints "$i" tally get --local "w/$i"
	case $i in
	20) crash 1 ;;
	57)
		start_node 1
		TALLY_SOCKET=$work/n2/sock,$work/n1/sock,$work/n3/sock
		pause_process "$(pid_of 2)"
		;;
	esac
done
wait_for has_lines "$work/watched" 60
reap "$watch" || fail "watch: $(cat "$work/watch.err")"
sed 's|.* w/||' "$work/watched" >"$work/got"
seq 60 | cmp - "$work/got" || fail "the watch saw $(tr '\n' ' ' <"$work/got")"
kill -CONT "$(pid_of 2)"
stop_node 3 2 1

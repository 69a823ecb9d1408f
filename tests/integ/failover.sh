#!/bin/sh
# SPDX-License-Identifier: Apache-2.0
# CLI failover when a node dies or hangs: writes apply exactly once, with or
# without --id; reads see them on the next node; watches resume without gaps.
set -eu
. "${top_srcdir:?}/tests/lib/sh/common.sh"
require jq

# shellcheck disable=SC2046 # numbers
set -- $(free_ports 3)
first=$1
make_secret
TALLY_RAFT_ELECTION_TIMEOUT_MS=300
TALLY_RAFT_HEARTBEAT_MS=50
export TALLY_RAFT_ELECTION_TIMEOUT_MS TALLY_RAFT_HEARTBEAT_MS

voters() {
	[ "$(curl -sf --unix-socket "$work/n1/sock" http://tally/cluster |
		jq '[.members[] | select(.role == "voter")] | length')" = "$1" ]
}

n=0
for port; do
	n=$((n + 1))
	join=
	[ "$n" -eq 1 ] || join="--join 127.0.0.1:$first"
	# shellcheck disable=SC2086 # none, or two words
	start_daemon "$work/n$n" --listen-peer "127.0.0.1:$port" \
		--secret-file "$work/secret" $join
	eval "pid$n=\$daemon_pid"
	wait_for voters "$n"
done
TALLY_SOCKET=$work/n1/sock,$work/n2/sock,$work/n3/sock

changes() { # minimum number of changes seen
	[ "$(wc -l <"$work/watched")" -ge "$1" ]
}

tally watch w --limit 60 >"$work/watched" 2>"$work/watch.err" &
watch=$!
daemon_pids="$daemon_pids $watch"
watching() {
	curl -sf --unix-socket "$work/n1/sock" http://tally/metrics |
		grep -q '^tally_watch_streams 1$'
}
wait_for watching
i=0
while [ "$i" -lt 60 ]; do
	i=$((i + 1))
	expect_status 0 tally set --id "set-$i" "w/$i" "$i"
	expect_status 0 tally bump count 1
	expect_out "$i"
	wait_for tally get --local "w/$i"
	expect_status 0 tally get --local "w/$i"
	expect_out "$i"
	case $i in
	20) # shellcheck disable=SC2154 # eval above
		daemon_pid=$pid1
		kill_daemon
		;;
	57) # shellcheck disable=SC2154
		start_daemon "$work/n1" --listen-peer "127.0.0.1:$1" \
			--secret-file "$work/secret"
		pid1=$daemon_pid
		TALLY_SOCKET=$work/n2/sock,$work/n1/sock,$work/n3/sock
		# shellcheck disable=SC2154
		kill -STOP "$pid2"
		;;
	esac
done
wait_for changes 60
wait "$watch" || fail "watch: $(cat "$work/watch.err")"
forget "$watch"
sed 's|.* w/||' "$work/watched" >"$work/got"
seq 60 | cmp - "$work/got" || fail "the watch saw $(tr '\n' ' ' <"$work/got")"
kill -CONT "$pid2"
for n in 3 2 1; do
	eval "daemon_pid=\$pid$n"
	stop_daemon
done

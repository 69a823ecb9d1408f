#!/bin/bash
# SPDX-License-Identifier: Apache-2.0
# Rotate the cluster secret node by node while serving. Afterwards the old
# secret is rejected.
set -eu
# shellcheck source=tests/lib/sh/common.sh
. "${top_srcdir:?}/tests/lib/sh/common.sh"
require jq

printf 'raft: {election_timeout_ms: 500, heartbeat_ms: 50}\n' >"$work/tally.yaml"
read -ra port <<<"$(free_ports 4)"
declare -a pids
launch() { # NUMBER OPTION...
	local n=$1
	shift
	start_daemon "$work/n$n" -c "$work/tally.yaml" --listen-peer "127.0.0.1:${port[n]}" \
		--secret-file "$work/secret$n" "$@"
	pids[n]=$daemon_pid
}
make_secret
for n in 0 1 2 3; do cp -p "$work/secret" "$work/secret$n"; done
launch 0
launch 1 --join "127.0.0.1:${port[0]}"
launch 2 --join "127.0.0.1:${port[0]}"
export TALLY_SOCKET="$work/n0/sock,$work/n1/sock,$work/n2/sock"
voters() {
	tally --json cluster | jq "[.members[] | select(.role == \"voter\" and .status == \"alive\")] | length"
}
# shellcheck disable=SC2317 # wait_for calls it
are_three() {
	[ "$(voters)" = 3 ]
}
wait_for are_three

# restart_node N: restart gracefully, checking that writes continue.
restart_node() {
	kill "${pids[$1]}"
	wait "${pids[$1]}" || fail "node $1 ended with $?"
	forget "${pids[$1]}"
	expect_status 0 tally set "without$1" 1
	launch "$1"
	TALLY_SOCKET="$work/n0/sock,$work/n1/sock,$work/n2/sock"
	wait_for are_three
	expect_status 0 tally set "with$1" 1
}
make_secret
for n in 0 1 2; do
	mv "$work/secret$n" "$work/secret$n.old"
	cp -p "$work/secret" "$work/secret$n"
	restart_node "$n"
done
grep -q 'remove its file' "$work/n0/log" || fail "no warning about the old secret"
for n in 0 1 2; do
	rm "$work/secret$n.old"
	restart_node "$n"
done

# A node with only the old secret cannot join.
tallyd -D "$work/n3/data" -s "$work/n3sock" --listen-peer "127.0.0.1:${port[3]}" \
	--secret-file "$work/secret3" --join "127.0.0.1:${port[0]}" >"$work/late" 2>&1 &
daemon_pids="$daemon_pids $!"
# shellcheck disable=SC2317
is_refused() {
	grep -q 'same secret' "$work/late"
}
wait_for is_refused

#!/bin/bash
# SPDX-License-Identifier: Apache-2.0
# An attack on the leader's public listener neither causes an election nor
# interrupts service to other clients.
set -eu
# shellcheck source=tests/lib/sh/common.sh
. "${top_srcdir:?}/tests/lib/sh/common.sh"
require jq

make_secret
# shellcheck disable=SC2046 # three numbers
set -- $(free_ports 3)
first=$1
start_daemon "$work/1" --secret-file "$work/secret" --listen-peer "127.0.0.1:$1" \
	--listen-public 127.0.0.1:0
leader=$TALLY_SOCKET
address=$(sed -n 's/.*listening for HTTP public=\([^ ]*\).*/\1/p' "$work/1/log")
for n in 2 3; do
	shift
	start_daemon "$work/$n" --secret-file "$work/secret" --listen-peer "127.0.0.1:$1" \
		--join "127.0.0.1:$first"
done
cluster() {
	curl -sS --max-time 20 --unix-socket "$leader" http://tally/cluster
}
# shellcheck disable=SC2317 # wait_for calls it
has_three() {
	[ "$(cluster | jq '[.members[] | select(.role == "voter")] | length')" = 3 ]
}
wait_for has_three
(umask 077 && tally key create good >"$work/key")
before=$(cluster | jq -c '[.leader, .term]')

python3 "$top_srcdir/tests/integ/hostile.py" "$address" "$work/key" &
attack=$!
daemon_pids="$daemon_pids $attack"
n=0
while kill -0 "$attack" 2>/dev/null; do
	n=$((n + 1))
	expect_status 0 tally set "n$n" "$n"
	expect_status 0 tally -s "$leader" get "n$n"
	expect_out "$n"
done
wait "$attack" || fail "the attack succeeded"
forget "$attack"
[ "$n" -gt 10 ] || fail "only $n writes in all that time"
[ "$(cluster | jq -c '[.leader, .term]')" = "$before" ] ||
	fail "it was $before, and is $(cluster | jq -c '[.leader, .term]')"
curl -sS --unix-socket "$leader" http://tally/metrics | grep -q '^tally_auth_failures_total [1-9][0-9]\{4\}' ||
	fail "bad keys are not counted"

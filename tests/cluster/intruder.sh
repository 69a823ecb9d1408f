#!/bin/sh
# SPDX-License-Identifier: Apache-2.0
# An attacker without the cluster secret sends garbage, replays and truncated
# messages to the peer ports. It must learn nothing and cause no election,
# client failure or linearizability violation.
set -eu
. "${top_srcdir:?}/tests/lib/sh/netns.sh"
cluster_require

# Longer than a stall of a busy machine, but shorter than the attack.
# shellcheck disable=SC2034 # read by cluster_begin
election_ms=4000
cluster_begin 4
echo "record $work/record" >&7
cluster_start 1 2 3
# All pairwise connections have been recorded.
echo "record /dev/null" >&7
wait_leader
term=$(at "$leader" status_of .term)
clients_begin a -c 6 -u 2000 -- 1 2 3
for n in 1 2 3; do
	nsenter --net="/run/netns/$net-4" python3 \
		"${top_srcdir:?}/tests/lib/intruder.py" "10.77.0.$n" 8082 \
		"$work/record" 5 >"$work/intruder-$n" 2>&1 7>&- &
	track $!
	eval "intruder_$n=$!"
done
# shellcheck disable=SC2154 # set by eval
for pid in $intruder_1 $intruder_2 $intruder_3; do
	status=0
	reap "$pid" || status=$?
	[ "$status" -eq 0 ] || fail "the intruder: $(cat "$work"/intruder-?)"
done
cat "$work"/intruder-?
clients_end
grep -q ' 0 with an unknown outcome, 0 not done' "$work/clients-a" ||
	fail "client requests failed"
converge 1 2 3
[ "$(at "$leader" status_of .term)" -eq "$term" ] || fail "there was an election"
is_linearizable a || fail "not linearizable"

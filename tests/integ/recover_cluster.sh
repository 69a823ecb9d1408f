#!/bin/sh
# SPDX-License-Identifier: Apache-2.0
# Two of three nodes are permanently lost. Recovery is refused on a lagging node
# and retains all acknowledged writes on a current one. Former members are
# locked out, and new nodes can join.
set -eu
. "${top_srcdir:?}/tests/lib/sh/common.sh"
. "$top_srcdir/tests/lib/sh/cluster.sh"
use_socket # backups and recovery
require jq

export TALLY_RAFT_ELECTION_TIMEOUT_MS=300 TALLY_RAFT_HEARTBEAT_MS=50
export TALLY_RAFT_SNAPSHOT_ENTRIES=40

start_cluster

put() { # FROM TO
	i=$1
	while [ "$i" -lt "$2" ]; do
		tally -s "$work/n1/sock,$work/n2/sock" set "k/$i" "$i" ||
			fail "k/$i"
		i=$((i + 1))
	done
}
put 0 60
crash 3
put 60 120
crash 2 1

# Collect the reports. The third node lags behind both others.
for n in 1 2 3; do
	tally recover -D "$work/n$n/data" --report >"$work/r$n"
	jq -e '.members | length == 3' "$work/r$n" >/dev/null ||
		fail "node $n: $(cat "$work/r$n")"
done
refused 1 'recover on node' \
	tally recover -D "$work/n3/data" --yes "$work/r1" "$work/r2"
best=$(jq -s 'max_by([.last_term, .last_index]) | .node_id' \
	"$work/r1" "$work/r2" "$work/r3")
for n in 1 2; do
	[ "$(jq .node_id "$work/r$n")" != "$best" ] || keep=$n
done
lost=$((3 - ${keep:?}))

# The other two disks are lost.
tally recover -D "$work/n$keep/data" >"$work/out"
expect_match 'other members:'
tally recover -D "$work/n$keep/data" --yes "$work/r$lost" "$work/r3" \
	>"$work/out" || fail "$(cat "$work/out")"
expect_match 'is the only member of the new cluster'
doctor_passes -D "$work/n$keep/data" >"$work/out" || fail "$(cat "$work/out")"
start_node "$keep"
use "$keep"
i=0
while [ "$i" -lt 120 ]; do
	[ "$(tally get "k/$i")" = "$i" ] || fail "k/$i is lost"
	i=$((i + 1))
done
tally set after recover

# New nodes join.
start_node 4 --join "$(peer "$keep")"
wait_for has_voters "$keep" 2
start_node 5 --join "$(peer "$keep")"
wait_for has_voters "$keep" 3
[ "$(on 5 get after)" = recover ] || fail "a new node has not what was written"

# A former member is refused and stays without a quorum.
launch 3
wait_for at 3 http /livez
if on 3 --timeout 3 set old member >"$work/out" 2>&1; then
	fail "an old member took a write"
fi
wait_for grep -q 'belongs to another cluster; .*new data directory and --join' \
	"$work/n3/log"
on 3 status | tr -s '\n ' ' ' >"$work/out"
expect_match 'needs a new data directory'
has_voters "$keep" 3 || fail "the members have changed"
tally set still good

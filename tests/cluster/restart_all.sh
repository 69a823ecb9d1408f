#!/bin/sh
# SPDX-License-Identifier: Apache-2.0
# All nodes are killed before any of them has noted that it has joined, and
# start again as they were started: each of them has a log, so they need nobody
# to take them in, and nothing that was acknowledged is missing.
set -eu
# shellcheck source=tests/cluster/lib.sh
. "${top_srcdir:?}/tests/cluster/lib.sh"
cluster_require
on_timeout=30

# forget_join N: what a kill at that moment leaves
forget_join() {
	jq '.joined = false' "$work/n$1/data/peers" >"$work/peers"
	mv "$work/peers" "$work/n$1/data/peers"
}

cluster_begin 3
cluster_start 1 2 3
expect_status 0 on 2 set kept yes
for n in 1 2 3; do
	end "$n" KILL
done
for n in 1 2 3; do
	forget_join "$n"
	launch_joining "$n"
done
converge 1 2 3
for n in 1 2 3; do
	[ "$(on "$n" get kept)" = yes ] || fail "node $n has lost it"
done

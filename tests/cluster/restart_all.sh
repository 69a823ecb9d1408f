#!/bin/sh
# SPDX-License-Identifier: Apache-2.0
# Kill all nodes before they record that they have joined. After a restart they
# must recover from their logs, without a new admission or any data loss.
set -eu
. "${top_srcdir:?}/tests/lib/sh/netns.sh"
cluster_require
on_timeout=30

# forget_join N: simulate a crash before the join was recorded.
forget_join() {
	jq '.joined = false | del(.checksum)' "$work/n$1/data/peers" >"$work/peers"
	mv "$work/peers" "$work/n$1/data/peers"
}

cluster_begin 3
cluster_start 1 2 3
expect_status 0 on 2 set kept yes
for n in 1 2 3; do
	crash "$n"
done
for n in 1 2 3; do
	forget_join "$n"
	launch_joining "$n"
done
converge 1 2 3
for n in 1 2 3; do
	[ "$(on "$n" get kept)" = yes ] || fail "node $n has lost an acknowledged write"
done

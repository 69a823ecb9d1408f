#!/bin/bash
# SPDX-License-Identifier: Apache-2.0
# Past reads, listings, diffs, reverts and restores agree with an independent
# model on every node, while leaders fail and nodes are replaced. undo.py runs
# the test, and prints the names of the functions below to have them called.
set -eu
# shellcheck source=tests/lib/sh/netns.sh
. "${top_srcdir:?}/tests/lib/sh/netns.sh"
cluster_require
require python3

seed=${TEST_SEED:-$RANDOM}
rounds=3
[ -z "${TEST_FULL:-}" ] || rounds=24
echo "TEST_SEED=$seed"

restart() {
	end "$1" KILL
	launch "$1" --name "n$1"
}

replace() {
	end "$1" KILL
	rm -r "$work/n$1/data"
	: >"$work/n$1/log"
	launch_joining "$1" --name "n$1"
	wait_for are_healthy 1 2 3
	grep -q 'snapshot installed' "$work/n$1/log" || fail "node $1 received no snapshot"
}

cluster_begin 3 '  snapshot_entries: 32' '  snapshot_log_bytes: 64K' 'blobs:' '  grace: 2'
launch 1 --name n1
wait_for is_ready 1
launch_joining 2 --name n2
launch_joining 3 --name n3
wait_for are_healthy 1 2 3

mkfifo "$work/requests" "$work/replies"
python3 -B "$top_srcdir/tests/cluster/undo.py" "$work" "$seed" "${UNDO_ROUNDS:-$rounds}" \
	>"$work/requests" <"$work/replies" 7>&- &
driver=$!
daemon_pids="$daemon_pids $driver"
exec 8<"$work/requests" 9>"$work/replies"
while read -ra request <&8; do
	"${request[@]}"
	echo >&9
done
wait $driver || fail "the cluster differs from the model; repeat with TEST_SEED=$seed"
forget $driver
converge 1 2 3

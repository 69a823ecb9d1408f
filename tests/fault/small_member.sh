#!/bin/sh
# SPDX-License-Identifier: Apache-2.0
# A follower whose disk the history has filled cannot reach the entry that shrinks
# it. The status names a remedy that works.
set -eu
. "${top_srcdir:?}/tests/lib/sh/disk.sh"
require jq curl
. "$top_srcdir/tests/lib/sh/cluster.sh"
export TALLY_MIN_FREE_BYTES=16M TALLY_RAFT_SNAPSHOT_LOG_BYTES=8M
keep_leader

advice='stop the node, remove its state/data.mdb and start it'

is_advised() {
	on 1 status --json | grep -q "$advice"
}

make_disk 96M
mkdir "$work/n3"
ln -s "$disk/data" "$work/n3/data"
start_cluster
for _ in $(seq 90); do
	head -c 1000000 /dev/urandom | on 1 set report -
done
on 1 history limits --bytes 2M --yes >/dev/null
on 1 set new x
wait_for is_advised
on 3 doctor >"$work/out" || :
expect_match "$advice"
wait_for grep -q "$advice" "$work/n3/log"

crash 3
rm "$disk/data/state/data.mdb"
start_node 3
wait_for on 3 --timeout 2 get new
wait_for eval '! is_advised'

#!/bin/sh
# SPDX-License-Identifier: Apache-2.0
# A healthy start, restart or join logs no warning.
set -eu
. "${top_srcdir:?}/tests/lib/sh/common.sh"
. "$top_srcdir/tests/lib/sh/cluster.sh"
use_socket # monitoring
require curl jq

# A loaded test machine is not a healthy one.
export TALLY_MAX_LAG_MS=60000 TALLY_LOG_SLOW_MS=0
keep_leader

expect_quiet() { # SITUATION, LOG...
	situation=$1
	shift
	! grep -E ' (WARNING|ERROR|CRITICAL) ' "$@" | grep -v disk_stalled ||
		fail "warnings after $situation"
}

for _ in start restart; do
	start_daemon "$work/single"
	tally set a 1
	stop_daemon
done
expect_quiet "starting a single node" "$work/single/log"

# The last node needs a snapshot, because the log has been compacted by then.
export TALLY_RAFT_SNAPSHOT_ENTRIES=8
launch 1
wait_for readyz_is 1 200
launch 2 --join "$(peer 1)"
logged 2 'joined the cluster'
curl -sf -X POST --unix-socket "$work/n1/sock" 'http://tally/db/api/v1/set?value=v&key=[1-100]' >/dev/null
launch 3 --join "localhost:$(peer 3 | cut -d : -f 2),$(peer 1)" # itself, by another name
wait_for_three_voters
expect_quiet "joining" "$work"/n?/log
grep -q event=member_added "$work/n1/log"
wipe 1
wipe 2
wipe 3

for n in 1 2 3; do
	launch $n --join "$(peer 1),$(peer 2),$(peer 3)" --bootstrap-expect 3
done
wait_for_three_voters
expect_quiet "starting three nodes at once" "$work"/n?/log

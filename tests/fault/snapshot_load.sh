#!/bin/sh
# SPDX-License-Identifier: Apache-2.0
# A leader that cannot read its Raft snapshot for a new node keeps serving, and
# the node joins once the snapshot is readable.
set -eu
. "${top_srcdir:?}/tests/lib/sh/common.sh"
. "$top_srcdir/tests/lib/sh/cluster.sh"
use_socket # faults of a node's disk
require curl jq

has_failed_or_exited() {
	grep -q 'cannot read the Raft snapshot' "$work/n1/log" || ! kill -0 "$daemon_pid"
}

# Write 100 log entries, and succeed if the first entry has been discarded.
write_until_truncated() {
	http 'set?key=k[1-100]' -d '{"value":"v"}' &&
		tally --json log-truncate | jq -e '.first_index > 1'
}

with_faults start_node 1
use 1
wait_for write_until_truncated

inject open raft/snapshot- eio
launch 2 --role standby --join "$(peer 1)"
wait_for has_failed_or_exited
kill -0 "$daemon_pid" || fail "the leader exited"
tally set during outage

end_injection
wait_for on 2 --timeout 1 get during
! grep -q 'crashed with signal' "$work/n1/log" || fail "the leader crashed"

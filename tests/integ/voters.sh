#!/bin/sh
# SPDX-License-Identifier: Apache-2.0
# The status warns while a cluster has fewer voters than it should: after a
# removal, a restore or a recovery, until the operator accepts its size.
set -eu
. "${top_srcdir:?}/tests/lib/sh/common.sh"
. "$top_srcdir/tests/lib/sh/cluster.sh"
. "$top_srcdir/tests/lib/sh/backup.sh"
use_socket # membership and replication
require curl jq

# Other warnings depend on the host's free space.
lacks_voters() { # PRESENT EXPECTED
	satisfies ".verdict == \"degraded\" and any(.reasons[]; .kind == \"under_replicated\" and
		(.message | test(\"has $1 of the $2 voters\")) and (.action | test(\"member expect\")))" \
		"$(tally --json status)"
}

has_its_voters() {
	satisfies '.ready and all(.reasons[]; .message | test("should have") | not)' "$(tally --json status)"
}

accept_one_voter() {
	wait_for lacks_voters 1 3
	expect_status 1 tally status --check
	expect_match under_replicated
	prints 'the cluster should have 1 voter' tally member expect
	has_its_voters
}

test_only_the_operator_lowers_the_number() {
	export TALLY_ARCHIVE_DIR="$work/archive"
	start_cluster
	unset TALLY_ARCHIVE_DIR
	wait_for holds 1 '.expected_voters == 3'
	use 1
	tally set colour red
	tally backup download "$(tally backup create)" backup.tar
	wait_for is_archived
	cp -r archive saved
	refused 1 'has 3 voters; first remove' on 2 member expect 2

	echo "a fourth voter does not count"
	start_node 4 --join "$(peer 1)"
	wait_for has_voters 1 4
	wait_for tally member remove "$(node_id 4)"
	crash 4
	wait_for has_voters 1 3
	wait_for has_its_voters

	echo "a removal leaves the number"
	wait_for tally member remove "$(node_id 3)"
	crash 3
	wait_for at 2 lacks_voters 2 3
	prints 'the cluster should have 2 nodes' on 2 member expect
	wait_for has_its_voters
	on 2 member expect 3
	wait_for lacks_voters 2 3

	echo "so does a recovery"
	stop_node 2 1
	tally recover -D n1/data --yes --force
	start_node 1
	at 1 accept_one_voter
	stop_node 1

	echo "and a restore, even on a node without peers"
	for source in backup.tar saved; do
		start_restored --from "$source"
		accept_one_voter
		stop_daemon
	done
}

run_tests "$@"

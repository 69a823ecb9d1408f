#!/bin/sh
# SPDX-License-Identifier: Apache-2.0
# A drained member gives up leadership, and log truncation spares the entries
# that another member needs.
set -eu
. "${top_srcdir:?}/tests/lib/sh/common.sh"
. "$top_srcdir/tests/lib/sh/cluster.sh"
use_socket # administration
require curl jq

setup() {
	keep_leader
	start_members
}

leads() { # NODE LEADER
	holds "$1" ".leader_name == \"n$2\""
}

peer_errors() { # NODE
	at "$1" http /metrics | awk '/^tally_peer_errors_total/ { n += $2 } END { print n + 0 }'
}

test_drained_members_do_not_lead() {
	wait_for on 1 leader transfer n1
	expect_status 0 on 2 drain
	wait_for holds 1 'any(.alarms[]; startswith("draining:"))'
	expect_status 0 on 1 drain
	wait_for leads 1 3
	readyz_is 1 503 || fail "a drained node is ready"
	on 1 set through-drained yes
	[ "$(on 2 get through-drained)" = yes ] || fail "a drained node does not serve"
	on 1 undrain
	on 2 undrain
	wait_for_three_voters
}

test_truncation_spares_a_stopped_member() {
	wait_for on 1 leader transfer n3
	wait_for leads 1 3
	expect_status 0 on 2 shutdown
	reap "$(pid_of 2)" || fail "tallyd exited with status $?"
	at 3 http 'set?key=k[1-100]' -d '{"value":"v"}' >/dev/null
	for survivor in 1 3; do
		wait_for holds $survivor 'any(.members[]; .status == "unreachable" and .lag_entries >= 100)'
		refused 1 'member n2 is unreachable and still needs' on $survivor log-truncate
		[ "$(peer_errors $survivor)" -gt 0 ] || fail "no errors are counted"
		on $survivor --json log-truncate --force | jq -e '.last_index - .first_index < 70'
	done
	launch_member 2
	wait_for_three_voters
	[ "$(on 2 get k100)" = v ] || fail "the member did not catch up"
}

run_tests "$@"

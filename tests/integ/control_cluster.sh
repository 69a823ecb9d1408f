#!/bin/sh
# SPDX-License-Identifier: Apache-2.0
# A drained member gives up leadership, and log truncation spares the entries
# that another member needs.
set -eu
# shellcheck source=tests/lib/sh/common.sh
. "${top_srcdir:?}/tests/lib/sh/common.sh"
# shellcheck source=tests/lib/sh/cluster.sh
. "$top_srcdir/tests/lib/sh/cluster.sh"
require curl jq

start() {
	launch "$1" --name "n$1" --join "$(peer 1),$(peer 2),$(peer 3)" --bootstrap-expect 3
}

leads() { # NODE LEADER
	holds "$1" ".leader_name == \"n$2\""
}

metric() { # NODE PATTERN: the sum of the matching series
	curl -sSf --unix-socket "$work/n$1/sock" http://tally/metrics |
		awk -v pattern="^$2" '$1 ~ pattern { n += $2 } END { print n + 0 }'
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
	expect_status 0 on 2 shutdown
	wait "$(cat "$work/n2/pid")" || fail "tallyd exited with status $?"
	forget "$(cat "$work/n2/pid")"
	curl -sSf --unix-socket "$work/n3/sock" -d '{"value":"v"}' \
		"http://tally/db/api/v1/set?key=k[1-100]" >/dev/null
	for survivor in 1 3; do
		wait_for holds $survivor 'any(.members[]; .status == "unreachable" and .lag_entries >= 100)'
		expect_status 1 on $survivor log-truncate
		expect_err 'member n2 is unreachable and still needs'
		[ "$(metric $survivor tally_peer_errors_total)" -gt 0 ] || fail "no errors are counted"
		on $survivor --json log-truncate --force | jq -e '.last_index - .first_index < 70'
	done
	start 2
	wait_for_three_voters
	[ "$(on 2 get k100)" = v ] || fail "the member did not catch up"
}

for member in 1 2 3; do
	start $member
done
wait_for_three_voters
test_drained_members_do_not_lead
test_truncation_spares_a_stopped_member

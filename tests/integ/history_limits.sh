#!/bin/sh
# SPDX-License-Identifier: Apache-2.0
# The limits, exclusions and purging of the history, through every member of a
# cluster.
set -eu
. "${top_srcdir:?}/tests/lib/sh/common.sh"
use_socket # administration
require python3 jq curl
. "$top_srcdir/tests/lib/sh/cluster.sh"
export TALLY_RAFT_HEARTBEAT_MS=50
keep_leader
export TALLY_STORE_SCRUB=0

setup() {
	start_cluster
}

history_is() { # N FILTER
	at "$1" reports "$2" history status
}

expect_history() {
	history_is "$@" || fail "not $2: $(on "$1" history status)"
}

test_lowering_a_limit_needs_confirmation() {
	on 1 set k 1
	on 1 set k 2
	expect_status 2 on 2 history limits --bytes 100
	expect_match 'would permanently remove the oldest .* add --yes'
	expect_status 1 on 2 history limits --age 1fortnight
	expect_status 0 on 2 history limits --bytes 10M --age 8d
	expect_history 3 '.changes == 2 and .max_bytes == 10485760'
	expect_history 3 '.max_age_s == 8 * 86400 and .limited_by == "start"'
}

test_switching_off_and_on_moves_the_beginning() {
	on 2 history limits --age off --yes
	on 1 set k 3
	expect_history 3 '(.enabled | not) and .changes == 0'
	on 3 history limits --age 7d
	expect_history 1 '.enabled and .first_revision == .revision'
	first=$(on 1 history status --json | jq -r .first_time)
	expect_status 0 on 1 get k --at "$first"
	on 1 set k later
	for field in first_time first_revision; do
		first=$(on 2 history status --json | jq -r ".$field")
		[ "$(on 3 get k --at "$first")" = 3 ] || fail "not 3 at $first"
	done
}

test_the_status_says_what_the_budget_has_cut() {
	on 1 history limits --bytes 1M --yes
	on 1 set conf good
	on 1 set conf bad
	for _ in 1 2 3 4 5 6; do head -c 300K /dev/urandom | on 1 blob put artifact; done
	on 2 revert conf --yes
	prints good on 2 get conf
	for command in status 'history status'; do
		# shellcheck disable=SC2086
		on 2 $command | grep 'shorter than the configured .* old blob contents only since'
	done
	expect_history 2 '.changes_since == null'
	for n in 1 2 3; do wait_for at "$n" has_alarm history_window; done
	on 1 history limits --bytes 500 --yes
	wait_for history_is 2 '.changes_since'
	on 1 history limits --bytes 1G
	for n in 1 2 3; do at "$n" expect_report '.alarms | any(test("history")) | not' status; done
}

test_a_quiet_cluster_trims_by_age() {
	on 1 history limits --age 1s --yes
	on 1 set k 4
	before=$(at 1 revision)
	wait_for history_is 2 '.changes == 0 and .limited_by == "age"'
	expect_history 3 ".revision == $before and .first_revision == $before"
	on 1 history limits --age 7d
	wait_for at 3 metric_is tally_history_changes 0
}

test_an_excluded_path_is_not_retained() {
	on 1 set busy/a 1
	expect_status 2 on 2 history exclude busy/
	on 2 history exclude busy/ --yes
	on 1 set busy/a 2
	on 1 set busybody 1
	expect_history 3 '.changes == 1 and .gaps == [{path: "busy", excluded: true}]'
	expect_status 1 on 3 history include busy/a
	on 3 history include busy
	on 1 set busy/a 3
	expect_history 2 '.changes == 2 and (.gaps[0].excluded | not)'
}

has_no_secret() {
	on "$1" compact >/dev/null && ! grep -rq hunter2 "$work"/n?/data
}

test_a_purged_secret_leaves_the_disks() {
	on 1 set conf.tmp password=hunter2
	on 1 mv conf.tmp conf
	on 1 mv conf conf~
	on 1 set conf clean
	expect_status 2 on 2 history purge conf
	expect_match '"conf~" still exists'
	on 1 delete conf~
	expect_status 0 on 2 history purge conf --yes
	expect_match 'backups and the archive still hold'
	prints clean on 3 get conf
	has_no_secret 1 || fail "found in $(grep -rl hunter2 "$work"/n?/data)"
}

test_a_new_owner_does_not_see_a_cleared_tenant() {
	on 1 tenant create shop
	on 1 key create old -t shop --role admin >"$work/old.key"
	on 1 -t shop set card 1234
	before=$(at 1 revision)
	on 1 clear shop --yes
	on 1 key create new -t shop --role admin >"$work/new.key"
	on 2 -k "$work/new.key" set mine 1
	expect_status 0 on 2 -k "$work/old.key" get card --at "$before"
	for _ in 1 2; do
		expect_status 1 on 2 -k "$work/new.key" get card --at "$before"
		expect_status 2 on 2 -k "$work/new.key" diff "$before"
		expect_status 0 on 2 -k "$work/new.key" history --patch
		expect_match mine
		! grep -w -e card -e 1234 "$work/out" || fail "the old data is listed"
		on 2 -k "$work/new.key" clear shop --yes
	done
	expect_status 1 on 2 -k "$work/new.key" history limits
	expect_status 0 on 2 -k "$work/new.key" history purge / --yes
	expect_status 1 on 1 -t shop get card --at "$before"
}

run_tests "$@"

#!/bin/bash
# SPDX-License-Identifier: Apache-2.0
# The set-up commands build a voter and a standby, which continues after the voter is lost.
set -eu
. "${top_srcdir:?}/tests/lib/sh/hosts.sh"
. "$top_srcdir/tests/lib/sh/setup.sh"

setup() { prepare_site; }

test_the_standby_takes_over() {
	new_server db1 db2
	on_host db1 tallyd-setup init db1 db2
	expect_pinned db1
	on_host db2 tally set own 'data of db2'
	refused 1 'has data.*nothing was changed' join_through db1 db2
	prints 'data of db2' on_host db2 tally get own
	join_through db1 db2 --force
	on_host db2 grep -rq 'data of db2' /var/backups/tally --include data.mdb
	expect_members db1 'db1:voter db2:standby'
	mount_client db1
	write_sample ops before
	refused 1 'still accepts writes.*nothing was changed' on_host db2 tallyd-setup takeover
	expect_sample db2 before
	wait_for node_reports db1 'all(.members[]; .lag_entries == 0 and .chunks_missing == 0)' \
		member list

	destroy_host db1
	wait_for node_reports db2 'any(.members[]; .status == "unreachable")' member list
	expect_status 0 on_host db2 tallyd-setup takeover
	expect_match '^Verified the encrypted backup'
	expect_members db2 db2:voter
	expect_pinned db2
	wait_for shows_sample db2 before
	wait_for shows_sample ops before

	new_server db1
	join_through db2 db1
	expect_members db2 'db1:standby db2:voter'
	write_sample ops after
	expect_sample db1 after
}

run_tests "$@"

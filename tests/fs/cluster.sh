#!/bin/bash
# SPDX-License-Identifier: Apache-2.0
# Inspect and operate a cluster through cluster/, ctl/member and ctl/leader.
set -eu
# shellcheck source=tests/lib/sh/mount.sh
. "${top_srcdir:?}/tests/lib/sh/mount.sh"
. "$top_srcdir/tests/lib/sh/cluster.sh"
use_socket # membership and replication
keep_leader

# is FILE TEXT: the file has this content.
is() {
	[ "$(cat "$mnt/$1")" = "$2" ]
}

links_to() {
	[ "$(readlink "$mnt/$1")" = "members/$(cat "$mnt/$1/name")" ] && is "$1/id" "$(node_id "$2")"
}

# expect_refusal LINE FILE PATTERN: the write fails, and ctl/last_error says why
expect_refusal() {
	bash -c 'echo "$1" >"$2"' - "$1" "$mnt/$2" 2>/dev/null &&
		fail "'$1' was not refused"
	grep -q -- "$3" "$mnt/ctl/last_error" ||
		fail "last_error says '$(cat "$mnt/ctl/last_error")', not $3"
}

setup() {
	start_cluster
	use 3
	start_mount mnt
}

test_status_files_describe_the_members() {
	wait_for links_to cluster/self 3
	wait_for links_to cluster/leader 1
	for n in 1 2 3; do
		m=cluster/members/$(node_id $n)
		wait_for is "$m/role" voter
		wait_for is "$m/address" "$(peer $n)"
		wait_for is "$m/version" "$(tallyd --version | cut -d ' ' -f 2)"
		for f in match_index lag_entries lag_ms last_contact_ms; do
			grep -qE '^[0-9]+$' "$mnt/$m/$f" || fail "$m/$f: $(cat "$mnt/$m/$f")"
		done
	done
	[ "$(find "$mnt/cluster/members" -mindepth 1 -maxdepth 1 | wc -l)" -eq 3 ] ||
		fail "members: $(ls "$mnt/cluster/members")"
	is cluster/leader/state leader || fail "$(cat "$mnt/cluster/leader/state")"
	is cluster/self/state follower || fail "$(cat "$mnt/cluster/self/state")"
	wait_for is cluster/ready ok
	wait_for is cluster/alarms ''
	is cluster/health ok || fail "$(cat "$mnt/cluster/health")"
	grep -q "\"leader\":\"$(node_id 1)\"" "$mnt/cluster/status.json" ||
		fail "$(cat "$mnt/cluster/status.json")"
}

lists_member() {
	find "$mnt/cluster/members" -maxdepth 1 -name "$1" | grep -q .
}

test_member_is_found_by_its_name() {
	stop_mount
	crash 3
	start_node 3 --name db3
	use 3
	start_mount mnt
	wait_for is cluster/members/db3/address "$(peer 3)"
	is cluster/self/name db3 || fail "name: $(cat "$mnt/cluster/self/name")"
	[ ! -e "$mnt/cluster/members/db4" ] || fail "an unknown name was found"
	wait_for lists_member db3
	crash 2
	start_node 2 --name db3 # neither may be listed under an ambiguous name
	wait_for lists_member "$(node_id 2)"
	wait_for lists_member "$(node_id 3)"
	crash 2
	start_node 2 --name db2
	wait_for lists_member db2
}

test_writes_pass_between_the_mount_and_other_nodes() {
	echo here >"$mnt/keys/a"
	expect_status 0 tally -s "$work/n1/sock" get a
	expect_out here
	expect_status 0 tally -s "$work/n2/sock" set b there
	wait_for is keys/b there
}

test_leadership_is_transferred() {
	grep -qF 'transfer [ID]' "$mnt/ctl/leader" || fail "no usage"
	echo "transfer $(node_id 2)" >"$mnt/ctl/leader"
	wait_for links_to cluster/leader 2
	exec 3<>"$mnt/ctl/leader"
	echo "{\"transfer\":\"$(node_id 1)\"}" >&3
	grep -q '"status":"ok"' <&3 || fail "no response"
	exec 3>&-
	wait_for links_to cluster/leader 1
	expect_refusal 'transfer 12345' ctl/leader 'no member'
	expect_refusal 'give 1' ctl/leader "must begin with 'transfer'"
}

test_secret_is_rotated() {
	echo 1 >"$mnt/ctl/rotate-secret"
	cmp "$work/n1/data/secret" "$work/n2/data/secret"
	chosen='chosen-secret-of-more-than-32-characters'
	echo "--emergency --secret $chosen" >"$mnt/ctl/rotate-secret"
	expect_value "$work/n2/data/secret" "$chosen"
	! grep -rq "$chosen" "$mnt/ctl" "$work"/n?/{log,data/audit} || fail "the secret has leaked"
}

test_members_are_added_removed_demoted_and_promoted() {
	grep -q 'promote|demote|remove ID' "$mnt/ctl/member" || fail "no usage"
	echo 'add 77 127.0.0.1:1' >"$mnt/ctl/member"
	wait_for is cluster/members/77/role spare
	echo 'remove 77 force' >"$mnt/ctl/member"
	wait_for test ! -e "$mnt/cluster/members/77"
	expect_refusal 'remove 77' ctl/member 'no member 77'
	expect_refusal "promote $(node_id 2)" ctl/member 'already a voter'
	expect_refusal 'promote' ctl/member 'ID is missing'
	expect_refusal "promote 5 'x" ctl/member 'unterminated quote'
	expect_refusal 'eat 5' ctl/member "invalid VERB 'eat'"
	echo "demote $(node_id 2)" >"$mnt/ctl/member"
	wait_for is "cluster/members/$(node_id 2)/role" standby
	echo "{\"verb\":\"promote\",\"id\":\"$(node_id 2)\"}" >"$mnt/ctl/member"
	wait_for is "cluster/members/$(node_id 2)/role" voter

	stop_mount
}

run_tests "$@"

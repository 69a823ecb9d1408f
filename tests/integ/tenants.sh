#!/bin/sh
# SPDX-License-Identifier: Apache-2.0
# Tenants are created and deleted explicitly, and a new one inherits nothing
# from a deleted one of its name.
set -eu
. "${top_srcdir:?}/tests/lib/sh/common.sh"
use_socket # administration
require jq curl

setup() {
	umask 077
	export TALLY_BACKUP_DIR="$work/backups"
	start_daemon "$work/node"
	head -c 100000 /dev/urandom >photo
	for tenant in shop shop2; do
		tally tenant create $tenant
		tally -t $tenant key create --role admin boss >$tenant.key
	done
	tally -t shop set secret older
	tally -t shop blob put photo photo
	tally -t shop publish topic event
	tally -t shop2 set k v
}

names() {
	tally --json tenant list | jq -r '[.tenants[].name] | join(" ")'
}

test_unknown_tenants_are_refused() {
	while read -r command; do
		# shellcheck disable=SC2086 # the words of the command
		refused 1 'there is no tenant "shpo"' tally -t shpo $command </dev/null
	done <<-'EOF'
		get k
		set k v
		delete k
		ls
		dump
		watch k
		limits
		limits bytes=1
		history k
		revert k --since 1h
		revert 1 --yes
		locks
		key create k
		blob put b photo
		blob ls
		publish topic event
		subscribe topic
		backup new
	EOF
	for command in clear 'tenant delete'; do
		# shellcheck disable=SC2086 # likewise
		refused 1 'there is no tenant "shpo"' tally $command shpo --yes
	done
	refused 1 'not reserved' tally tenant create _keys
	prints 'default shop shop2' names
}

test_only_cluster_administrators_manage_tenants() {
	tally key create writer >writer.key
	for key in shop.key writer.key; do
		expect_status 1 tally -k $key tenant create mine
		expect_status 1 tally -k $key tenant list
		expect_status 1 tally -k $key tenant delete shop --yes
	done
	refused 1 'exists already' tally tenant create shop
	expect_status 1 tally tenant delete default --yes
	expect_status 2 tally tenant delete shop
	expect_status 0 tally -k shop.key get secret
}

# load_empty_keys COUNT: into the directory a of the tenant shop.
load_empty_keys() {
	seq "$1" | sed 's|.*|{"key":"a/&","value":""}|' | tally -k shop.key load
}

test_bytes_also_limit_the_entries() {
	tally -t shop limits bytes=1M
	refused 1 'of 32768 entries' load_empty_keys 40000
	tally -t shop limits | grep -Eq '^entries +32768 +32768$' || fail "$(tally -t shop limits)"
	tally -t shop limits cache=1M
	load_empty_keys 40000
	tally -t shop limits cache=0 entries=50000
	load_empty_keys 45000
}

test_a_new_tenant_inherits_nothing() {
	old=$(tally --json -t shop set secret old | jq .revision)
	tally -t shop limits rate=12345
	tally -t shop watch --from $((old - 1)) >watched 2>&1 &
	watcher=$!
	track "$watcher"
	tally -t shop subscribe --from 0 topic >received 2>&1 &
	subscriber=$!
	track "$subscriber"
	wait_for grep -q secret watched
	wait_for grep -q event received
	tally tenant delete shop --yes
	for stream in $watcher $subscriber; do
		! reap "$stream" || fail "a stream reported success"
	done
	prints 'default shop2' names

	tally tenant create shop
	expect_status 1 tally -k shop.key ls
	prints '' tally -t shop ls -r
	prints '' tally -t shop blob ls
	! tally --json key list --state all | grep '"shop"' || fail "a key remains"
	! tally -t shop limits | grep 12345 || fail "a limit was inherited"
	! tally -t shop history | grep secret || fail "the history was inherited"
	expect_status 1 tally -t shop get --at "$old" secret
	expect_status 1 tally -t shop watch --from $((old - 1))
	expect_status 0 tally -t shop2 get k
	expect_status 0 tally -k shop2.key get k
}

test_a_restore_creates_a_missing_tenant() {
	tally backup download "$(tally --json backup new | jq -r .id)" saved.backup
	tally tenant delete shop --yes
	tally tenant create shop # a later owner of the name
	tally tenant delete shop --yes
	expect_status 0 tally -t shop restore --from ./saved.backup --dry-run
	prints 'default shop2' names
	tally -t shop restore --from ./saved.backup --yes
	prints older tally -t shop get secret
	tally -t shop blob get photo | cmp - photo
	expect_status 1 tally -k shop.key ls
}

is_being_deleted() {
	tally -t shop get secret 2>&1 | grep 'tenant'
}

is_gone() {
	[ "$(names)" = 'default shop2' ]
}

test_a_deletion_survives_a_crash() {
	seq 9000 | sed 's|.*|{"key":"many/&","value":"&"}|' | tally -t shop load
	tally tenant delete shop --yes &
	client=$!
	wait_closely is_being_deleted
	kill_daemon
	kill "$client" || :
	wait "$client" || :
	start_daemon "$work/node"
	wait_for is_gone
}

run_tests "$@"

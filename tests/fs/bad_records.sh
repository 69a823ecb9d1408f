#!/bin/bash
# SPDX-License-Identifier: Apache-2.0
# On a single node, a corrupt record fails only the requests that need it, and
# overwriting or deleting it cures it.
# shellcheck disable=SC2016 # sh -c has its own $1
set -eu
. "${top_srcdir:?}/tests/lib/sh/mount.sh"
require python3 jq
export TALLY_STORE_SCRUB=0
store=$work/node/data/state/data.mdb

# corrupt KEY...: store KEY=1 in each key, and change one bit of it.
corrupt() {
	for key; do
		tally set "$key" "$key=1"
	done
	tally scrub >/dev/null # commits them
	for key; do
		flip "$key=" "$store"
	done
}

expect_intact() {
	expect_status 0 tally scrub
	wait_for sh -c '! tally status | grep -q corrupt'
}

restart_daemon() {
	kill_daemon
	start_daemon "$work/node"
}

setup() {
	start_daemon "$work/node"
}

test_commands_that_need_the_value_fail() {
	corrupt dir/a
	for command in 'append dir/a x' 'cas dir/a x y' 'bump dir/a' 'get dir/a' \
		'mv dir/a moved' 'mv dir moved' 'chmod 600 dir/a' 'truncate dir/a 1'; do
		# shellcheck disable=SC2086 # a command and its arguments
		expect_status 1 tally $command
		expect_err 'corrupt.*overwrite or delete'
	done
	tally status | grep -q "key 'dir/a' of tenant default" ||
		fail "the alarm does not name the key"
	expect_status 1 tally backup new
	expect_err 'corrupt record.*tally status'
	# The bad record is the next one after each of these.
	tally set dir/A before
	tally delete dir/A
	expect_status 0 tally ls
	expect_status 0 tally stat dir
	tally set dir/a cured
	tally append dir/a +
	prints cured+ tally get dir/a
	wait_for grep -q "mode, owner.*lost.*dir/a" "$work/node/log"
	expect_intact
}

test_mount_overwrites_and_removes() {
	corrupt m/written m/removed m/renamed m/emptied
	start_mount mnt
	k=$mnt/keys/m
	expect_errno EIO cat "$k/written"
	expect_errno EIO bash -c '/bin/echo more >>"$1"' - "$k/written"
	echo cured >"$k/written"
	rm "$k/removed"
	echo new >"$k/new"
	mv "$k/new" "$k/renamed"
	: >"$k/emptied"
	expect_value "$k/written" cured
	expect_value "$k/renamed" new
	expect_value "$k/emptied" ''
	[ ! -e "$k/removed" ] || fail "the file was not removed"
	stop_mount
	expect_intact
}

test_bad_record_expires() {
	with_faults restart_daemon
	tally set brief brief=1 --ttl 1h
	tally scrub >/dev/null
	flip brief= "$store"
	inject clock 7200
	wait_for grep -q "replaced a corrupt record.*key 'brief'" "$work/node/log"
	expect_intact
}

test_crash_preserves_the_results() {
	corrupt refused replaced
	expect_status 1 tally append refused x
	tally set replaced cured
	tally append replaced +
	restart_daemon
	prints cured+ tally get replaced
	expect_status 1 tally get refused
	tally delete refused
	restart_daemon
	expect_intact
	expect_status 0 tally backup new
	expect_status 0 tally backup drill
	expect_status 0 tally compact
	! grep restarted "$work/node/log" || fail "the daemon restarted itself"
}

# To refuse the transaction at the replay would lose its acknowledged write.
test_acknowledged_write_is_not_refused_at_replay() {
	tally set guard guard=1
	stop_daemon
	cp "$store" "$work/older.mdb"
	start_daemon "$work/node"
	tally txn '{"compare": [{"key": "guard", "value": "guard=1"}],
		"then": [{"op": "set", "key": "acknowledged", "value": "1"}]}'
	kill_daemon
	cp "$work/older.mdb" "$store" # as if the commit had not happened yet
	flip guard= "$store"
	expect_status 1 tallyd -D "$work/node/data" -s "$work/node/sock"
	expect_err 'may have been acknowledged.*tally recover'
}

run_tests "$@"

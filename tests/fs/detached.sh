#!/bin/bash
# SPDX-License-Identifier: Apache-2.0
# A node that no longer follows the cluster ends its streams. Its mounts stop
# serving cached data, and clients with other addresses resume there.
set -eu
. "${top_srcdir:?}/tests/lib/sh/mount.sh"
. "$top_srcdir/tests/lib/sh/cluster.sh"

streams() { metric tally_watch_streams; }
has_streams() { [ "$(streams)" -ge "$1" ]; }

# spawn NAME COMMAND...: run it with its output in $work/NAME.out.
declare -A spawned
spawn() {
	"${@:2}" >"$work/$1.out" 2>&1 &
	spawned[$1]=$!
	track $!
}

raw_watch() {
	exec curl -sN --unix-socket "$work/n$1/sock" http://tally/db/api/v1/watch
}

setup() {
	start_cluster
	use 3
	on 1 set k old
	start_mount alone
	TALLY_SOCKET=$work/n3/sock,$work/n1/sock start_mount several
	expect_cached old
}

expect_cached() {
	for m in alone several; do
		wait_for is_caching "$m"
		wait_for has_content "$work/$m/keys/k" "$1"
	done
}

# A call that is not served from a cache waits for the node until its deadline.
expect_nothing_cached() {
	local calls=() call
	wait_for is_not_caching alone
	for call in cat stat; do
		"$call" "$work/alone/keys/k" &
		calls+=($!)
	done
	for call in "${calls[@]}"; do
		! wait "$call" || fail "a mount serves old data"
	done
}

test_node_that_is_cut_off() {
	local before
	before=$(streams)
	spawn raw raw_watch 3
	spawn resumed tally -s "$work/n3/sock" watch --limit 1 k
	wait_for has_streams $((before + 2))
	pause_process "$(pid_of 1)" "$(pid_of 2)"
	wait_for has_exited "${spawned[raw]}"
	wait_for is_not_caching alone
	wait_for grep -q 'lost contact' "$work/resumed.out"
	kill -CONT "$(pid_of 1)" "$(pid_of 2)"
	wait_for on 1 set k healed
	wait_for grep -q 'set k' "$work/resumed.out"
	expect_cached healed
}

test_node_that_becomes_a_spare() {
	spawn raw raw_watch 3
	wait_for on 1 member demote "$(node_id 3)"
	wait_for on 1 member demote "$(node_id 3)"
	wait_for has_exited "${spawned[raw]}"
	on 1 set k spare
	expect_nothing_cached
	wait_for on 1 member promote "$(node_id 3)"
	expect_cached spare
}

test_node_that_is_removed() {
	local before from
	before=$(streams)
	spawn watch tally -s "$work/n3/sock" watch k
	spawn subscribe tally -s "$work/n3/sock" subscribe topic
	spawn file cat "$work/alone/watch/k"
	wait_for has_streams $((before + 3))
	from=$(on 1 --json stat k | jq .revision)
	spawn moved tally -s "$work/n3/sock,$work/n1/sock" watch --limit 1 --from "$from" k
	wait_for on 1 member remove "$(node_id 3)"
	# This one usually arrives before the node has learned of its removal.
	spawn late tally -s "$work/n3/sock,$work/n1/sock" watch --limit 1 --from "$from" k
	for name in watch subscribe file; do
		wait_for grep -q 'no longer a member' "$work/$name.out"
	done
	wait_for has_exited "${spawned[watch]}"
	on 1 set k new
	wait_for grep -q 'set k' "$work/moved.out"
	wait_for grep -q 'set k' "$work/late.out"
	wait_for has_content "$work/several/keys/k" new
	wait_for is_caching several
	expect_nothing_cached
}

run_tests "$@"

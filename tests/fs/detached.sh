#!/bin/bash
# SPDX-License-Identifier: Apache-2.0
# A node that no longer follows the cluster ends its streams. Its mounts stop
# serving cached data, and clients with other addresses resume there.
set -eu
. "${top_srcdir:?}/tests/lib/sh/mount.sh"

start_cluster
on() { tally -s "$work/n$1/sock" "${@:2}"; }
id_of() { on "$1" --json status | jq -r .node_id; }
has_exited() { ! kill -0 "$1"; }

streams() {
	curl -sf --unix-socket "$work/n3/sock" http://tally/metrics |
		sed -n 's/^tally_watch_streams //p'
}
has_streams() { [ "$(streams)" -ge "$1" ]; }

# spawn NAME COMMAND...: run it with its output in $work/NAME.out.
declare -A spawned
spawn() {
	"${@:2}" >"$work/$1.out" 2>&1 &
	spawned[$1]=$!
	daemon_pids="$daemon_pids $!"
}

raw_watch() {
	exec curl -sN --unix-socket "$work/n$1/sock" http://tally/db/api/v1/watch
}

on 1 set k old
start_mount alone
start_mount noopen -o noopen
TALLY_SOCKET=$work/n3/sock,$work/n1/sock start_mount several

expect_cached() {
	for m in alone noopen several; do
		wait_for is_caching "$m"
		wait_for has_value "$work/$m/keys/k" "$1"
	done
}

# A call that is not served from a cache waits for the node until it is killed.
expect_nothing_cached() {
	local calls=() m call
	for m in alone noopen; do
		wait_for is_not_caching "$m"
	done
	for m in alone noopen; do
		for call in cat stat; do
			timeout 1 "$call" "$work/$m/keys/k" &
			calls+=($!)
		done
	done
	for call in "${calls[@]}"; do
		! wait "$call" || fail "a mount serves old data"
	done
}

test_cut_off() {
	expect_cached old
	local before
	before=$(streams)
	spawn raw raw_watch 3
	spawn resumed tally -s "$work/n3/sock" watch --limit 1 k
	wait_for has_streams $((before + 2))
	kill -STOP "${node_pid[1]}" "${node_pid[2]}"
	wait_for has_exited "${spawned[raw]}"
	wait_for is_not_caching alone
	wait_for grep -q 'lost contact' "$work/resumed.out"
	kill -CONT "${node_pid[1]}" "${node_pid[2]}"
	wait_for on 1 set k healed
	wait_for grep -q 'set k' "$work/resumed.out"
}

test_spare() {
	expect_cached healed
	spawn raw raw_watch 3
	wait_for on 1 member demote "$(id_of 3)"
	wait_for on 1 member demote "$(id_of 3)"
	wait_for has_exited "${spawned[raw]}"
	on 1 set k spare
	expect_nothing_cached
	wait_for on 1 member promote "$(id_of 3)"
}

test_removed() {
	wait_for on 3 get k
	wait_for on 3 health
	stop_mount # it has moved to node 1
	TALLY_SOCKET=$work/n3/sock,$work/n1/sock start_mount several
	expect_cached spare
	local before
	before=$(streams)
	spawn watch tally -s "$work/n3/sock" watch k
	spawn subscribe tally -s "$work/n3/sock" subscribe topic
	spawn file cat "$work/alone/watch/k"
	wait_for has_streams $((before + 3))
	spawn moved tally -s "$work/n3/sock,$work/n1/sock" watch --limit 1 \
		--from "$(on 1 --json stat k | jq .revision)" k
	wait_for on 1 member remove "$(id_of 3)"
	for name in watch subscribe file; do
		wait_for grep -q 'no longer a member' "$work/$name.out"
	done
	wait_for has_exited "${spawned[watch]}"
	on 1 set k new
	wait_for grep -q 'set k' "$work/moved.out"
	wait_for has_value "$work/several/keys/k" new
	wait_for is_caching several
	expect_nothing_cached
}

test_cut_off
test_spare
test_removed

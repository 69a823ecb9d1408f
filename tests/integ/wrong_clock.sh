#!/bin/bash
# SPDX-License-Identifier: Apache-2.0
# Two of three nodes return from a power failure, one of them with a wrong
# clock. Nothing expires early, before or after the third node returns.
set -eu
. "${top_srcdir:?}/tests/lib/sh/common.sh"
[ "${enable_sanitizers:?}" = no ] || {
	echo "the preloaded clock library conflicts with sanitizers"
	exit 77
}

read -ra port <<<"0 $(free_ports 3)"
declare -a pid
make_secret

on() { tally -s "$work/n$1/sock" "${@:2}"; }
has_voters() { [ "$(on 1 member list | grep -c ' voter ')" -eq "$1" ]; }
has_committed() { on "$1" --json status | jq -e '.visible_index == .applied_index'; }
is_gone() { ! on 1 get "$1"; }

# launch N: start a node. Only the clock of node 2 follows $work/rule.
launch() {
	local join=() preload=
	[ "$1" -eq 1 ] || join=(--join "127.0.0.1:${port[1]}")
	[ "$1" -ne 2 ] || preload=${top_builddir:?}/tests/fault/inject.so
	mkdir -p "$work/n$1"
	INJECT_FILE=$work/rule LD_PRELOAD=$preload \
		tallyd -D "$work/n$1/data" -s "$work/n$1/sock" "${join[@]}" \
		--listen-peer "127.0.0.1:${port[$1]}" --secret-file "$work/secret" \
		>>"$work/n$1/log" 2>&1 &
	pid[$1]=$!
	daemon_pids="$daemon_pids $!"
}

# test_restart_with_offset SECONDS
test_restart_with_offset() {
	on 1 set --ttl 3600 "before$1" v
	wait_for on 2 get "before$1"
	wait_for has_committed 2
	for daemon_pid in "${pid[@]}"; do kill_daemon; done
	echo "clock $1" >"$work/rule"

	launch 2 # it has no other clock to compare with yet
	wait_for on 2 --local get plain
	expect_status 0 on 2 --local get "before$1"

	launch 1
	wait_for on 1 set plain "$1"
	for n in 1 2; do
		expect_status 0 on "$n" get "before$1"
		expect_status 1 on "$n" setnx --ttl 3600 lock v
		expect_err 'clocks differ'
	done
	local began=$EPOCHSECONDS expires_ms
	on 1 set --ttl 300000 "during$1" v
	expires_ms=$(on 1 --json stat "during$1" | jq .expires_at_ms)
	[ "$((expires_ms / 1000))" -ge "$((began + 300000))" ] ||
		fail "the deadline is early: $expires_ms"

	launch 3
	wait_for on 3 set --ttl 1 brief v
	wait_for is_gone brief
	for n in 1 2 3; do
		expect_status 0 on "$n" get "before$1"
		expect_status 0 on "$n" get "during$1"
	done
}

for n in 1 2 3; do
	launch "$n"
	wait_for has_voters "$n"
done
on 1 set plain v
test_restart_with_offset -200000
test_restart_with_offset 200000

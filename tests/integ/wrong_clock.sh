#!/bin/bash
# SPDX-License-Identifier: Apache-2.0
# Two of three nodes return from a power failure, one of them with a wrong
# clock. Nothing expires early, before or after the third node returns.
set -eu
. "${top_srcdir:?}/tests/lib/sh/common.sh"
. "$top_srcdir/tests/lib/sh/cluster.sh"
use_socket # membership and replication
require_no_sanitizers

# restart_with_offset SECONDS
restart_with_offset() {
	on 1 set --ttl 3600 "before$1" v
	wait_for on 2 get "before$1"
	wait_for has_committed 2
	crash 1 2 3
	inject clock "$1"

	with_faults launch 2 # it has no other clock to compare with yet
	wait_for on 2 --local get plain
	expect_status 0 on 2 --local get "before$1"

	launch 1
	wait_for on 1 set plain "$1"
	for n in 1 2; do
		expect_status 0 on "$n" get "before$1"
		refused 1 'clocks differ' on "$n" setnx --ttl 3600 lock v
	done
	local began=$EPOCHSECONDS expires_ms
	on 1 set --ttl 300000 "during$1" v
	expires_ms=$(on 1 --json stat "during$1" | jq .expires_at_ms)
	[ "$((expires_ms / 1000))" -ge "$((began + 300000))" ] ||
		fail "the deadline is early: $expires_ms"

	launch 3
	wait_for on 3 set --ttl 1 brief v
	wait_for not on 1 get brief
	for n in 1 2 3; do
		expect_status 0 on "$n" get "before$1"
		expect_status 0 on "$n" get "during$1"
	done
}

start_cluster
on 1 set plain v
restart_with_offset -200000
restart_with_offset 200000

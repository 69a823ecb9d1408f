#!/bin/sh
# SPDX-License-Identifier: Apache-2.0
# /cluster reports a member's clock offset, and doctor warns about it.
set -eu
. "${top_srcdir:?}/tests/lib/sh/common.sh"
. "$top_srcdir/tests/lib/sh/cluster.sh"
use_socket # monitoring
require_no_sanitizers

start_node 1
with_faults launch 2 --join "$(peer 1)"

# doctor_says N PATTERN
doctor_says() {
	on "$1" doctor | grep -E "$2"
}

wait_for doctor_says 1 "^OK   the members' clocks agree within 500 ms"
wait_for doctor_says 2 "^OK   the members' clocks agree within 500 ms"
inject clock 7
wait_for doctor_says 1 '^WARN the clock of member [^ ]+ is [67][0-9]{3} ms ahead'
wait_for doctor_says 2 '^WARN the clock of member [^ ]+ is [67][0-9]{3} ms behind'

# A single node whose clock is a month ahead does not erase its history.
start_daemon "$work/alone"
tally set k 1
stop_daemon
inject clock 2600000
with_faults spawn_daemon "$work/alone"
wait_for tally set k 2
tally set --ttl 1 brief 1
wait_for metric_is tally_history_changes 4 # it expired

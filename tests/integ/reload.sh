#!/bin/sh
# SPDX-License-Identifier: Apache-2.0
# Reload applies reloadable fields, lists those that need a restart, and changes
# nothing if the file is invalid.
set -eu
. "${top_srcdir:?}/tests/lib/sh/common.sh"
use_socket # administration

yaml=$work/tally.yaml
printf '%s\n' 'log:' '  level: info' 'max_value_size: 10' >"$yaml"
start_daemon "$work/node" -c "$yaml"
log=$work/node/log

expect_status 0 tally reload
[ ! -s "$work/out" ] || fail "nothing had changed: $(cat "$work/out")"
expect_status 1 tally set k 12345678901

printf '%s\n' 'log: {level: debug}' 'max_value_size: 20' 'spin_us: 99' >"$yaml"
expect_status 0 tally reload
sort "$work/out" >"$work/sorted"
printf '%s\n' 'changed          log.level' 'changed          max_value_size' \
	'needs a restart  spin_us' | cmp - "$work/sorted" ||
	fail "reload said: $(cat "$work/out")"
expect_status 0 tally set k 12345678901
wait_for grep -q ' DEBUG ' "$log"

# Errors include the line number. SIGHUP also reloads.
printf '%s\n' 'max_value_size: 30' 'max_conns: many' >"$yaml"
expect_status 1 tally reload
expect_err 'tally.yaml:2'
kill -HUP "$daemon_pid"
says_no() {
	[ "$(grep -c 'keeping the previous configuration' "$log")" -eq 2 ]
}
wait_for says_no
expect_status 1 tally set k 123456789012345678901
echo 'max_value_size: 30' >"$yaml"
kill -HUP "$daemon_pid"
can_set() {
	tally set k 123456789012345678901
}
wait_for can_set
stop_daemon

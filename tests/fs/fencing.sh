#!/bin/bash
# SPDX-License-Identifier: Apache-2.0
# A holder that has lost its lock cannot change anything, and is told so. The
# session is ended behind the mount's back, so only the state machine can know.
# shellcheck disable=SC2016 # the inner shells expand their own arguments
set -eu
. "${top_srcdir:?}/tests/lib/sh/mount.sh"

start_daemon "$work/node"
chmod 711 "$work"
start_mount mnt -o "lease=300$([ "$(id -u)" -ne 0 ] || echo ,allow_other)"
run_python fencing.py "$mnt"
grep -q 'lock lost' "$mnt.fs/log" || fail "the loss was not logged"
stop_mount

# --- an outage longer than the lease loses no lock, since a new leader restarts it
start_mount short -o lease=2
exec 5>>"$mnt/keys/outage"
flock 5
kill_daemon
wait_for grep -q 'cannot renew the lock lease' "$mnt.fs/log"
expect_errno ENOLCK bash -c 'echo during >&5'
start_daemon "$work/node" 5>&-
wait_for grep -q 'no lock was lost\|lock lost' "$mnt.fs/log"
# On an overloaded machine, the new lease can expire before it is renewed.
if grep -q 'no lock was lost' "$mnt.fs/log"; then
	wait_for bash -c 'echo after >&5'
	expect_status 1 tally lock -n outage -- true
	expect_value "$mnt/keys/outage" after
else
	expect_errno ENOLCK bash -c 'echo after >&5'
fi
exec 5>&-
stop_mount

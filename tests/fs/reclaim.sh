#!/bin/bash
# SPDX-License-Identifier: Apache-2.0
# A mount whose lease has expired gets back the locks that were not granted to
# another client meanwhile, and only those.
set -eu
. "${top_srcdir:?}/tests/lib/sh/mount.sh"

start_daemon "$work/node"
start_mount there
there=$mnt
start_mount here -o lease=2
run_python reclaim.py "$mnt" "$there" "$(pgrep -P "$mount_pid")"
grep -q 'lock reclaimed' "$mnt.fs/log" || fail "the reclaim was not logged"
stop_mount

#!/bin/bash
# SPDX-License-Identifier: Apache-2.0
# After taking a lock in any way, a process sees all earlier changes, even if its
# mount's change feed is late.
set -eu
. "${top_srcdir:?}/tests/lib/sh/mount.sh"

start_daemon "$work/node"
start_mount there
there=$mnt
python3 "$top_srcdir/tests/fs/barrier.py" relay "$work/late" "$TALLY_SOCKET" &
daemon_pids="$daemon_pids $!"
wait_for test -S "$work/late"
TALLY_SOCKET=$work/late start_mount here
wait_for is_caching here
run_python barrier.py test "$mnt" "$there"
stop_mount

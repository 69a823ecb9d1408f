#!/bin/bash
# SPDX-License-Identifier: Apache-2.0
# A file that is constantly replaced by rename can always be read, even through
# a connection that is slower than the replacements.
set -eu
# shellcheck source=tests/lib/sh/mount.sh
. "${top_srcdir:?}/tests/lib/sh/mount.sh"

start_daemon "$work/d"
chmod 711 "$work" # some readers switch to another user
start_mount near -o allow_other
start_mount other
PROXY_DELAY_MS=20 python3 "$top_srcdir/tests/lib/proxy.py" "$work/slow" "$TALLY_SOCKET" &
daemon_pids="$daemon_pids $!"
wait_for test -S "$work/slow"
TALLY_SOCKET=$work/slow start_mount far -o allow_other
run_python replaced.py "$work/near" "$work/other" "$work/far"

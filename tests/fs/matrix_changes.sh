#!/bin/bash
# SPDX-License-Identifier: Apache-2.0
# Every reader gets stored content while another host replaces a file or changes
# it in place, also through a mount whose change feed is late.
set -eu
# shellcheck source=tests/lib/sh/mount.sh
. "${top_srcdir:?}/tests/lib/sh/mount.sh"

start_cluster
start_mount near
PROXY_FEED_DELAY_MS=200 python3 "$top_srcdir/tests/lib/proxy.py" "$work/slow" "$TALLY_SOCKET" &
daemon_pids="$daemon_pids $!"
wait_for test -S "$work/slow"
TALLY_SOCKET=$work/slow start_mount late
export TALLY_SOCKET=$work/n1/sock
start_mount writer
wait_for is_caching near
wait_for is_caching late
run_python matrix_changes.py "$work/writer" "$work/near" "$work/late" "$work"

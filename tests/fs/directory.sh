#!/bin/bash
# SPDX-License-Identifier: Apache-2.0
# Directory listings and offsets, and a directory of 100,000 entries.
set -eu
. "${top_srcdir:?}/tests/lib/sh/mount.sh"

start_daemon "$work/node"
start_mount mnt -o consistency=linearizable
entries=100000
[ "${enable_sanitizers:-no}" = no ] || entries=5000 # ten times slower
python3 "$top_srcdir/tests/fs/directory.py" "$TALLY_SOCKET" "$mnt/keys" "$entries" ||
	fail "directory.py"
stop_mount

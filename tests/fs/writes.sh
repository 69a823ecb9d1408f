#!/bin/bash
# SPDX-License-Identifier: Apache-2.0
# The write contract of doc/SEMANTICS.md: keys/ and cache/ are write-through, and
# blobs/ has close-to-open consistency.
set -eu
. "${top_srcdir:?}/tests/lib/sh/mount.sh"

start_daemon "$work/node"
start_mount there
there=$mnt
start_mount here
run_python write_through.py "$mnt" "$there"
run_python close_to_open.py "$mnt" "$there"
stop_mount

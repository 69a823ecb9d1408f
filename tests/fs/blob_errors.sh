#!/bin/bash
# SPDX-License-Identifier: Apache-2.0
# A failure to store a blob is reported, is final, and destroys nothing else.
set -eu
. "${top_srcdir:?}/tests/lib/sh/mount.sh"

start_daemon "$work/node"
start_mount there
there=$mnt
start_mount here
run_python blob_errors.py "$mnt" "$there"
stop_mount

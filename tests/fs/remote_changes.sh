#!/bin/bash
# SPDX-License-Identifier: Apache-2.0
# Changes made through another mount to files that are open in this one.
set -eu
# shellcheck source=tests/lib/sh/mount.sh
. "${top_srcdir:?}/tests/lib/sh/mount.sh"

start_daemon "$work/d"
chmod 711 "$work" # some tests switch to another user
start_mount here -o allow_other,shared_mmap
here=$mnt
start_mount there -o shared_mmap
run_python remote_changes.py "$here" "$mnt"

#!/bin/bash
# SPDX-License-Identifier: Apache-2.0
# What others do to files that are open here, by another mount.
set -eu
# shellcheck source=tests/fs/lib.sh
. "${top_srcdir:?}/tests/fs/lib.sh"

start_daemon "$work/d"
chmod 711 "$work" # some is done as another user
start_mount here -o allow_other
here=$mnt
start_mount there
python3 -B "$top_srcdir/tests/fs/remote_changes.py" "$here" "$mnt"

#!/bin/bash
# SPDX-License-Identifier: Apache-2.0
# Commands, documents and errors are the same through a mount and through the
# socket.
set -eu
# shellcheck source=tests/lib/sh/mount.sh
. "${top_srcdir:?}/tests/lib/sh/mount.sh"

start_daemon "$work/node" --listen-peer 127.0.0.1:0
start_mount mnt
python3 "$top_srcdir/tests/fs/interfaces.py" "$mnt" "$TALLY_SOCKET" || fail "see above"
stop_mount

#!/bin/sh
# SPDX-License-Identifier: Apache-2.0
# Callers, file modes, inode addressing and fences ("Identity and permissions" in
# doc/API.md).
set -eu
. "${top_srcdir:?}/tests/integ/lib.sh"
[ "$(id -u)" -eq 0 ] || {
	echo "acting as other users needs root"
	exit 77
}
TALLY_BACKUP_GROUP=4000 start_daemon "$work/a"
chmod 711 "$work" "$work/a"
chmod 666 "$TALLY_SOCKET"
python3 -B "$top_srcdir/tests/integ/callers.py" "$TALLY_SOCKET" "$work/a/data/audit/audit.log"
stop_daemon

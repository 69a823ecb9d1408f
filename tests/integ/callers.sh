#!/bin/sh
# SPDX-License-Identifier: Apache-2.0
# Callers, file modes, inode addressing and fences ("Identity and permissions" in
# doc/API.md).
set -eu
. "${top_srcdir:?}/tests/lib/sh/common.sh"
[ "$(id -u)" -eq 0 ] || {
	echo "acting as other users needs root"
	exit 77
}
TALLY_BACKUP_GROUP=4000 start_daemon "$work/a"
chmod 711 "$work" "$work/a"
chmod 666 "$TALLY_SOCKET"
python3 -B "$top_srcdir/tests/integ/callers.py" "$TALLY_SOCKET" "$work/a/data/audit/audit.log"

# A user without a daemon of their own finds the system's socket.
tally set found system
cp "$(command -v tally)" "$work/tally"
mkdir -m 755 "$work/runtime" "$work/runtime/tally"
get_as_user() {
	# shellcheck disable=SC2016 # expanded by the inner shell
	unshare -m sh -c 'mount -t tmpfs none /run && mkdir -m 755 /run/tally &&
		ln -s "$TALLY_SOCKET" /run/tally/tally.sock && unset TALLY_SOCKET &&
		XDG_RUNTIME_DIR=$1/runtime exec setpriv --reuid 65534 --regid 65534 \
			--clear-groups "$1/tally" get found' sh "$work"
}
expect_status 0 get_as_user
expect_out system
touch "$work/runtime/tally/tally.sock"
! get_as_user 2>"$work/err" || fail "the user's own socket was passed over"
expect_err runtime/tally/tally.sock
stop_daemon

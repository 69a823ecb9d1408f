#!/bin/sh
# SPDX-License-Identifier: Apache-2.0
# Unusual requests receive the responses that doc/API.md specifies.
set -eu
. "${top_srcdir:?}/tests/lib/sh/common.sh"
start_daemon "$work/a"
chmod 711 "$work" "$work/a"
chmod 666 "$TALLY_SOCKET"
python3 -B "$top_srcdir/tests/integ/api.py" "$TALLY_SOCKET"
stop_daemon

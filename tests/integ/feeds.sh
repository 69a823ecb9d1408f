#!/bin/sh
# SPDX-License-Identifier: Apache-2.0
# The index of watches selects every watch that a change concerns, and one tenant
# can have many with the default settings.
set -eu
# shellcheck source=tests/lib/sh/common.sh
. "${top_srcdir:?}/tests/lib/sh/common.sh"
require python3

port=$(free_ports 1)
echo 'commit_delay_us: 200000' >"$work/conf"
start_daemon "$work/node" -c "$work/conf" --listen-public "127.0.0.1:$port"
python3 -B "$top_srcdir/tests/integ/feeds.py" "$TALLY_SOCKET" "$port"
stop_daemon

#!/bin/sh
# SPDX-License-Identifier: Apache-2.0
# One tenant exhausts its share of each resource, and another is still served.
set -eu
# shellcheck source=tests/lib/sh/common.sh
. "${top_srcdir:?}/tests/lib/sh/common.sh"
require python3

# shellcheck disable=SC2046 # two numbers
set -- $(free_ports 2)
cat >"$work/conf" <<END
max_conns: 4608
sessions: {max_connections: 600}
cache: {max_bytes: 1M}
archive: {dir: $work/archive}
timeouts: {header: 5}
END
start_daemon "$work/node" -c "$work/conf" \
	--listen-public "127.0.0.1:$1" --listen-private "127.0.0.1:$2"
python3 -B "$top_srcdir/tests/integ/tenant_limits.py" "$TALLY_SOCKET" "$1" "$2" \
	"$daemon_pid" "$work/node/data"
stop_daemon

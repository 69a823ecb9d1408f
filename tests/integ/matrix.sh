#!/bin/bash
# SPDX-License-Identifier: Apache-2.0
# Request every route without an API key, with an invalid one, with too small a
# role, for another tenant, and with invalid arguments, bodies and methods.
set -eu
# shellcheck source=tests/lib/sh/common.sh
. "${top_srcdir:?}/tests/lib/sh/common.sh"

start_daemon "$work/node" --listen-public 127.0.0.1:0 --listen-private 127.0.0.1:0 \
	--listen-peer 127.0.0.1:0
create_tenants other
address() {
	sed -n "s/.*listening for HTTP $1=\([^ ]*\).*/\1/p" "$work/node/log"
}
tally set a 1
keys=$(printf '{"readonly":"%s","readwrite":"%s","admin":"%s","other":"%s"}' \
	"$(tally key create --role readonly 1)" "$(tally key create 2)" \
	"$(tally key create --role admin 3)" "$(tally -t other key create --role admin 4)")
python3 "$top_srcdir/tests/integ/matrix.py" "$TALLY_SOCKET" "$(address public)" \
	"$(address private)" "$keys" || fail "see above"
expect_status 0 tally get a

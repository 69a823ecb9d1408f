#!/bin/sh
# SPDX-License-Identifier: Apache-2.0
# Test every route, malformed clients, and the rights of users other than root.
set -eu
# shellcheck source=tests/lib/sh/common.sh
. "${top_srcdir:?}/tests/lib/sh/common.sh"

# as_nobody STATUS CODE CURL-ARGUMENT...: a CODE of - means no error.
as_nobody() {
	nobody_want="$1 ${2#-}"
	shift 2
	setpriv --reuid=65534 --regid=65534 --clear-groups \
		curl -sS --unix-socket "$TALLY_SOCKET" -w '\n%{http_code}\n' "$@" \
		>"$work/nobody"
	nobody_code=$(sed -n 's/.*"code":"\([A-Z_]*\)".*/\1/p' "$work/nobody")
	[ "$(tail -n 1 "$work/nobody") $nobody_code" = "$nobody_want" ] ||
		fail "as $role: $*: $(cat "$work/nobody"), not $nobody_want"
}

# test_role NAME READ WRITE ADMIN: the expected status and code for each.
test_role() {
	role=$1
	printf 'socket_mode: 0666\nsocket_role: %s\n' "$role" >"$work/yaml"
	start_daemon "$work/a" -c "$work/yaml"
	tally set there 1
	v1=http://tally/db/api/v1
	# shellcheck disable=SC2086 # two words each
	{
		as_nobody $2 "$v1/get?key=there"
		as_nobody $2 http://tally/status
		as_nobody $3 -d '{"key":"new","value":"1"}' "$v1/set"
		as_nobody $4 -d '{"tenant":"default"}' "$v1/admin/limits/get"
		as_nobody $4 -d '{}' "$v1/backups"
	}
	as_nobody 200 - http://tally/health
	stop_daemon
}

start_daemon "$work/a"
python3 -B "$top_srcdir/tests/integ/routes.py" "$TALLY_SOCKET"
stop_daemon
if [ "$(id -u)" -eq 0 ]; then
	chmod 755 "$work" "$work/a"
	test_role none '401 TALLY_EAUTH' '401 TALLY_EAUTH' '401 TALLY_EAUTH'
	test_role readonly '200 -' '403 TALLY_EPERM' '403 TALLY_EPERM'
	test_role readwrite '200 -' '200 -' '403 TALLY_EPERM'
	test_role admin '200 -' '200 -' '200 -'
fi

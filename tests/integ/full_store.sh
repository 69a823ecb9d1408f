#!/bin/sh
# SPDX-License-Identifier: Apache-2.0
# A full store refuses only what adds data, and a retry is recognized after the
# configuration has changed.
set -eu
. "${top_srcdir:?}/tests/lib/sh/common.sh"

bump() {
	curl -sS --unix-socket "$TALLY_SOCKET" -d '{"key":"n","value":1,"id":"once"}' \
		http://tally/db/api/v1/bump
}

is_full() {
	count=$((count + 1))
	tally set "fill/$count" - <"$work/value" 2>&1 | grep -q 'store full'
}

export TALLY_MAX_STORE_BYTES=16M
start_daemon "$work/a"
first=$(bump)
stop_daemon
TALLY_MAX_VALUE_SIZE=600K start_daemon "$work/a"
[ "$(bump)" = "$first" ] || fail "the retry returned $(bump), not $first"

tally key create leaked >"$work/key"
chmod 600 "$work/key"
head -c 500000 /dev/zero >"$work/value"
count=0
wait_closely is_full
expect_status 1 tally txn '{"then":[{"op":"delete","key":"n"},{"op":"set","key":"x","value":"1"}]}'
expect_err 'full'

# A job may be the one that frees space.
expect_status 0 tally lock cleanup -- tally lock list cleanup
expect_match cleanup

expect_status 0 tally ttl fill/1 3600
[ "$(tally ttl fill/1)" -gt 0 ] || fail "the TTL was not set"

expect_status 0 tally -k "$work/key" get n
expect_status 0 tally key revoke "$(cat "$work/key")"
expect_status 1 tally -k "$work/key" get n
expect_err 'revoked'
expect_status 0 tally txn '{"compare":[{"key":"n","value":"1"}],"then":[{"op":"delete","key":"n"}]}'
[ -z "$(tally ls -r n)" ] || fail "the transaction did not delete n"

wait_closely is_full
expect_status 0 tally history purge fill/1 --yes
expect_status 0 tally history limits --bytes 1M --yes
expect_status 0 tally delete -r fill/ --yes
wait_for tally set more - <"$work/value"
stop_daemon

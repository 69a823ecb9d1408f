#!/bin/sh
# SPDX-License-Identifier: Apache-2.0
# tally bench counts the requests that the daemon executed, and cleans up.
set -eu
. "${top_srcdir:?}/tests/lib/sh/common.sh"
use_socket # administration
require jq
cd "$work"
start_daemon "$work/node"
tally set kept 1

next_revision() {
	tally --json set kept 1 | jq .revision
}

before=$(next_revision)
expect_status 0 tally --json bench 8 1
jq -e 'all(.writes, .reads; .requests > 0 and .p50_ms > 0 and .p50_ms <= .p99_ms)' out
# Creating and deleting the keys takes 2000 more writes.
[ "$(next_revision)" -eq $((before + $(jq .writes.requests out) + 2001)) ] ||
	fail "the daemon executed another number of writes than $(cat out)"
[ "$(tally ls)" = kept ] || fail "left behind: $(tally ls)"

echo "a key with a prefix"
(umask 077 && tally key create app --prefix app/ >app.key)
refused 1 'prefix' tally -k app.key bench 8 1
expect_status 0 tally -k app.key --local bench --prefix app/ 8 1
grep '^local reads  *[1-9][0-9,]* ' out

for operands in 0 513 x '1 0' '1 1 1'; do
	# shellcheck disable=SC2086 # several words
	expect_status 2 tally bench $operands
done

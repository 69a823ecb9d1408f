#!/bin/sh
# SPDX-License-Identifier: Apache-2.0
# Rate limits apply per TCP client and category, are reported in each response,
# and can be changed at run time. The socket is exempt.
set -eu
. "${top_srcdir:?}/tests/lib/sh/common.sh"
use_socket # each client has its own listener or API key

limits() {
	printf 'public_role: readwrite\nrate_limiters:\n' >"$work/tally.yaml"
	printf '  values: {limit: %s, burst: %s}\n' "$@" >>"$work/tally.yaml"
}

# get [CURL_ARGUMENT...]: print the status; saves $work/head and $work/body.
get() {
	curl -sS --max-time 120 -D "$work/head" -o "$work/body" \
		-w '%{http_code}' "$api/get?key=a" "$@"
}

limits 1 3
start_daemon "$work/node" -c "$work/tally.yaml" --listen-public 127.0.0.1:0
api=http://$(sed -n 's/.*listening for HTTP public=\([^ ]*\).*/\1/p' \
	"$work/node/log")/db/api/v1
tally set a 1
[ "$(get)" = 200 ] || fail "$(cat "$work/body")"
grep -q '^X-RateLimit-Limit: 1' "$work/head" || fail "$(cat "$work/head")"
grep -q '^X-RateLimit-Burst: 3' "$work/head" || fail "$(cat "$work/head")"
is_refused() {
	[ "$(get)" = 429 ]
}
wait_closely is_refused
grep -q '^Retry-After: 1' "$work/head" || fail "$(cat "$work/head")"
grep -q '^X-RateLimit-Remaining: 0' "$work/head" || fail "$(cat "$work/head")"
grep -q TALLY_ERATE "$work/body" || fail "$(cat "$work/body")"
wait_for grep -q 'request rate limit reached category=values operation=get' "$work/node/log"
# Other categories, clients with an API key and the socket are unaffected.
curl -sSf -o "$work/body" "$api/events"
key=$(tally key create --role readonly own)
[ "$(get -H "Authorization: Bearer $key")" = 200 ] || fail "$(cat "$work/body")"
# Aliases share the limit of their API key.
key=$(tally key create --role readwrite writer)
alias=$(curl -sSf -X POST -H "Authorization: Bearer $key" "$api/alias/set" |
	jq -r .alias)
session=$(curl -sSf -H "Authorization: Bearer $key" -d '{"ttl":300}' "$api/lock/open" |
	jq -r .session)
has_used_up() {
	[ "$(get -H "Authorization: Bearer $key")" = 429 ]
}
# is_limited COMMAND...: a request right after the limit is reached gets 429. A
# token may arrive in between, so try as often as a separate limit would allow.
is_limited() {
	for _ in 1 2 3; do
		wait_closely has_used_up
		[ "$("$@")" != 429 ] || return 0
	done
	return 1
}
is_limited get -H "Authorization: Bearer $alias" || fail "an alias has a limit of its own"
# A rate-limited client can still renew its lock.
is_limited curl -sS -o "$work/body" -w '%{http_code}' -H "Authorization: Bearer $key" \
	-d '{"ttl":300}' "$api/lock/open" || fail "$(cat "$work/body")"
curl -sSf -H "Authorization: Bearer $key" -d "{\"session\":\"$session\"}" \
	"$api/lock/renew" >"$work/body" || fail "the lease was not renewed"
for _ in 1 2 3 4 5 6 7 8; do
	expect_status 0 tally get a
done
tally metrics >"$work/metrics" 2>/dev/null ||
	curl -sSf --unix-socket "$TALLY_SOCKET" http://tally/metrics >"$work/metrics"
grep -q '^tally_rate_limited_total{category="values"} [1-9]' "$work/metrics" || fail "no metric"

# A client that honors Retry-After succeeds.
is_served() {
	[ "$(get)" = 200 ]
}
wait_for is_served

# The limit changes without a restart.
limits 1000 0
tally reload >"$work/out"
grep -q rate_limiters.values "$work/out" || fail "$(cat "$work/out")"
wait_for is_served
for _ in 1 2 3 4 5 6 7 8; do
	[ "$(get)" = 200 ] || fail "$(cat "$work/body")"
done
stop_daemon

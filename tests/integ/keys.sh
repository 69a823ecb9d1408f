#!/bin/sh
# SPDX-License-Identifier: Apache-2.0
# TCP clients need an API key, which limits them to its role, tenant and prefix.
# Revoked and expired API keys are refused.
set -eu
# shellcheck source=tests/lib/sh/common.sh
. "${top_srcdir:?}/tests/lib/sh/common.sh"
require jq

start_daemon "$work/node" --listen-public 127.0.0.1:0
address=$(sed -n 's/.*listening for HTTP public=\([^ ]*\).*/\1/p' \
	"$work/node/log")
[ -n "$address" ] || fail "no TCP: $(cat "$work/node/log")"
api=http://$address/db/api/v1

# code KEY CURL_ARGUMENT...: print the status; the body is in $work/answer.
code() {
	key=$1
	shift
	curl -sS --max-time 10 -o "$work/answer" -w '%{http_code}' \
		-H "Authorization: Bearer $key" "$@"
}

# expect STATUS KEY CURL_ARGUMENT...
expect() {
	want=$1
	shift
	is=$(code "$@")
	[ "$is" = "$want" ] || fail "$*: $is, not $want: $(cat "$work/answer")"
}

tally set app/k 1
tally set other/k 2
create_tenants shop
tally -t shop set k 3

# --- Missing and invalid API keys.
[ "$(curl -sS -o "$work/answer" -w '%{http_code}' "$api/get?key=app/k")" = 401 ] ||
	fail "an anonymous client may read"
rw=$(tally key create all)
expect 401 "${rw%?}" "$api/get?key=app/k"
expect 401 "${rw}x" "$api/get?key=app/k"
expect 401 tally_ "$api/get?key=app/k"
expect 401 "$(echo "$rw" | tr 'A-Za-z' 'B-ZAb-za')" "$api/get?key=app/k"
expect 401 '' "$api/get?key=app/k"

# --- Roles.
expect 200 "$rw" "$api/get?key=app/k"
expect 200 "$rw" "$api/set" -d '{"key":"app/k","value":"4"}'
expect 403 "$rw" "$api/admin/api/list"
ro=$(tally key create --role readonly looks)
expect 200 "$ro" "$api/get?key=other/k"
expect 403 "$ro" "$api/set" -d '{"key":"app/k","value":"5"}'
expect_status 1 tally key create --role king x
expect_status 1 tally key create --ttl 99999999999 x

# --- The API key determines the tenant, regardless of the request.
shop=$(tally -t shop key create shop)
expect 200 "$shop" "$api/get?key=k"
[ "$(jq -r .data "$work/answer")" = 3 ] || fail "read another tenant's value"
expect 404 "$shop" "$api/get?key=app/k"
expect 403 "$shop" "$api/get?key=app/k" -H 'X-Tally-Tenant: default'

# --- A prefix applies to every argument that names a path.
app=$(tally key create --prefix app/ app)
expect 200 "$app" "$api/get?key=app/k"
expect 200 "$app" "$api/iterate/prefix?prefix=app/"
expect 200 "$app" "$api/set" -d '{"key":"app/new","value":"1"}'
# The prefix's directory and its ancestors are visible, but not their siblings.
expect 200 "$app" "$api/fs/list?path=app"
expect 200 "$app" "$api/fs/stat?path=app"
expect 200 "$app" "$api/fs/stat?path="
expect 410 "$app" "$api/lock/wait?session=1"
expect 403 "$app" "$api/fs/stat?path=other"
expect 403 "$app" "$api/fs/stat?path=ap"
one=$(tally key create --prefix a a)
tally set apple 1
names() {
	expect 200 "$1" "$api/fs/list?path="
	jq -r '.entries[].name' "$work/answer" | tr '\n' ' '
}
[ "$(names "$one")" = "app apple " ] || fail "$(names "$one")"
[ "$(names "$app")" = "app " ] || fail "$(names "$app")"
expect 200 "$one" "$api/fs/list?values_max=9"
[ "$(jq -c '[.entries[].data]' "$work/answer")" = '[null,"1"]' ] ||
	fail "values: $(cat "$work/answer")"
tally key revoke "$one" >"$work/out"
one=$(tally key create --prefix apple/pie/ pie)
expect 200 "$one" "$api/fs/list?values_max=9"
[ "$(jq -c '[.entries[].data]' "$work/answer")" = '[null]' ] ||
	fail "a value at an ancestor path is visible: $(cat "$work/answer")"
tally key revoke "$one" >"$work/out"
for args in "get?key=other/k" "iterate/prefix?prefix=" "iterate/prefix" \
	"fs/read?path=other/k" "fs/list?path=other" "watch?prefix=a"; do
	expect 403 "$app" "$api/$args"
done
curl -sSN --max-time 60 -H "Authorization: Bearer $app" "$api/watch?progress=10000" >"$work/app" &
watching=$!
wait_for grep -q progress "$work/app"
expect 403 "$app" "$api/set" -d '{"key":"other/k","value":"1"}'
expect 403 "$app" "$api/delete" -d '{"key":"other/k"}'
expect 403 "$app" "$api/txn" \
	-d '{"then":[{"op":"set","key":"app/x","value":"1"},{"op":"get","key":"other/k"}]}'
expect 403 "$app" -X POST "$api/fs/rename?from=app/new&to=other/new"
expect 403 "$app" -X POST "$api/fs/rename?from=other/k&to=app/stolen"
expect 403 "$app" "$api/events" -d '{"topic":"t","data":1}'
[ "$(tally get other/k)" = 2 ] || fail "a value was changed"
# The API key cannot locate an entry that was moved out of its prefix.
expect 200 "$app" "$api/fs/stat?path=app/new"
by_inode="fs/stat?at=$(jq .ino "$work/answer")"
expect 200 "$app" "$api/$by_inode"
curl -sSf --unix-socket "$TALLY_SOCKET" -o /dev/null -X POST \
	"http://tally/db/api/v1/fs/rename?from=app/new&to=other/new"
expect 403 "$app" "$api/$by_inode"
tally set app/end 1
wait_for grep -q app/end "$work/app"
kill "$watching"
wait "$watching" 2>/dev/null || :
[ "$(jq -r 'select(.op != "progress") | "\(.op) \(.key)"' "$work/app" | tr '\n' ' ')" = \
	"rename app/new set app/end " ] || fail "told: $(cat "$work/app")"
! grep other "$work/app" || fail "names outside the prefix were reported"

# --- Wildcards do not bypass the prefix, and administration is refused.
star=$(tally key create --prefix 'x*' star)
expect 403 "$star" "$api/iterate/prefix?prefix=x*"
tally key revoke "$star" >"$work/out"
expect 400 "$rw" "$api/iterate/prefix?offset=100001"
expect_status 1 tally key create --prefix /x y
expect_status 1 tally key create --prefix a//b y
part=$(tally key create --role admin --prefix app/ part)
curl -sS -o "$work/answer" --unix-socket "$TALLY_SOCKET" -d '{"key_name":"x"}' \
	-H "Authorization: $part" http://tally/db/api/v1/admin/api/create
grep -q TALLY_EPERM "$work/answer" || fail "a prefix key can create API keys: $(cat "$work/answer")"
tally key revoke "$part" >"$work/out"

# --- The CLI and libtally use API keys.
echo "$rw" >"$work/key"
[ "$(tally -u "http://$address" -k "$work/key" get app/k)" = 4 ] || fail "-k"

# --- Listings omit secrets. Revoked and expired API keys are refused.
tally key list >"$work/list"
[ "$(wc -l <"$work/list")" -eq 5 ] || fail "list: $(cat "$work/list")"
if grep -qF "$(echo "$rw" | cut -c 30-)" "$work/list" "$work/node/log"; then
	fail "a secret is shown"
fi
tally key revoke "$(sed -n 's/ .* looks$//p' "$work/list")"
expect 401 "$ro" "$api/get?key=app/k"
curl -sSN --max-time 60 -H "Authorization: Bearer $rw" "$api/watch?prefix=app/&progress=100" \
	>"$work/stream" &
stream=$!
wait_for grep -q progress "$work/stream"
tally key revoke "$rw"
expect 401 "$rw" "$api/get?key=app/k"
# A stream that is already open reports nothing after its API key ends.
tally set app/late 5
has_ended() {
	tally set app/k 5
	grep -q '"op":"ended"' "$work/stream"
}
wait_for has_ended
wait "$stream" || fail "the stream ended with $?"
if grep -q app/late "$work/stream"; then
	fail "changes were reported after the API key ended: $(cat "$work/stream")"
fi
expect_status 1 tally key revoke "$rw"
brief=$(tally key create --ttl 1 brief)
has_expired() {
	[ "$(code "$brief" "$api/get?key=app/k")" = 401 ]
}
wait_for has_expired
stop_daemon
start_daemon "$work/node" --listen-public "$address"
expect 200 "$app" "$api/get?key=app/k"
[ "$(curl -s --unix-socket "$TALLY_SOCKET" http://tally/metrics |
	sed -n 's/^tally_auth_failures_total //p')" = 0 ] || fail "wrong count of authentication failures"
stop_daemon
doctor_passes -D "$work/node/data" || fail "doctor reports a problem"

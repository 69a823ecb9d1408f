#!/bin/bash
# SPDX-License-Identifier: Apache-2.0
# Changes to API keys are in effect on every node when they are acknowledged.
# Keys can be disabled and filtered, and show their last use and revocation.
set -eu
. "${top_srcdir:?}/tests/lib/sh/common.sh"
. "$top_srcdir/tests/lib/sh/cluster.sh"
use_socket # each client has its own listener or API key
require jq

start_cluster
on 1 set k v

# ask NODE KEY TARGET [CURL_ARGUMENT...]: print the status.
ask() {
	at "$1" with_key "$2" request "${@:3}"
	echo "$http_status"
}
read='/db/api/v1/get?key=k'
write=(/db/api/v1/set -d '{"key":"k","value":"v"}')

# Only a node that was starved of CPU time may respond with 503 first.
expect() { # STATUS NODE KEY TARGET...
	local got deadline=$((SECONDS + 120))
	while got=$(ask "${@:2}") && [ "$got" = 503 ] && ((SECONDS < deadline)); do :; done
	[ "$got" = "$1" ] || fail "node $2, $4: $got, not $1: $(cat "$work/out")"
}
everywhere() { # STATUS KEY
	local n
	for n in 3 2 1; do
		expect "$1" "$n" "$2" "$read&consistency=local"
		expect "$1" "$n" "$2" "${write[@]}"
	done
}
field() { on "$1" --json key show "$2" | jq -er ".entity.$3"; }
names() { on 1 --json key list "$@" | jq -r '[.keys[].key_name] | sort | join(" ")'; }

# --- Each change is made through another node.
for n in 1 2 3; do
	key=$(on "$n" key create "old$n")
	everywhere 200 "$key"
	on $((n % 3 + 1)) key disable "$key"
	everywhere 401 "$key"
	on $(((n + 1) % 3 + 1)) key enable "$key"
	everywhere 200 "$key"
	on "$n" key revoke "$key"
	everywhere 401 "$key"
done
expect_equal "$(field 2 "$key" state)" revoked
[[ $(field 2 "$key" revoked) > $(field 2 "$key" created) ]] || fail "time of revocation"
expect_status 1 on 1 key enable "$key"
expect_status 1 on 1 key show 0123456789abcdef
everywhere 401 "$key"

# --- Disabling covers aliases and open streams, and can be repeated.
on 1 key create --ttl 30d app >"$work/app"
app=$(cat "$work/app")
times=$(field 1 "$app" 'created + .entity.expires')
! field 1 "$app" last_used || fail "an unused key has a last use"
alias=$(on 3 -k "$work/app" alias create)
wait_for field 1 "$app" last_used
curl -sSN --max-time 120 --unix-socket "$work/n2/sock" -H "Authorization: Bearer $alias" \
	'http://tally/db/api/v1/watch?progress=100' >"$work/stream" &
stream=$!
wait_for grep progress "$work/stream"
on 1 key disable "$app"
on 1 key disable "$app"
everywhere 401 "$alias"
expect_match disabled
wait "$stream"
grep -q '"op":"ended"' "$work/stream" || fail "the stream: $(cat "$work/stream")"

# --- Filters
on 1 tenant create shop
on 1 -t shop key create --role admin boss >"$work/boss"
on 1 key create --role readonly reader >"$work/out"
expect_equal "$(names)" 'app boss reader'
expect_equal "$(names --role admin)" boss
expect_equal "$(names --state disabled)" app
expect_equal "$(names --state active --role readwrite)" ''
expect_equal "$(names --state revoked)" 'old1 old2 old3'
expect_equal "$(names --state all)" 'app boss old1 old2 old3 reader'

# --- The administrator of a tenant has no access to another tenant's keys.
expect_status 1 on 1 -k "$work/boss" key enable "$app"
expect_status 1 on 1 -k "$work/boss" key show "$key"
expect_equal "$(names -k "$work/boss" --state all)" boss
on 1 key enable "$app"
on 1 key enable "$app"
everywhere 200 "$alias"
expect_equal "$(field 1 "$app" 'created + .entity.expires')" "$times"

# --- A node that missed changes neither refuses a new key nor accepts a write
# with a revoked one.
pause_process "$(pid_of 3)"
new=$(on 1 --timeout 60 key create new)
on 1 --timeout 60 key revoke "$app"
pause_process "$(pid_of 1)" "$(pid_of 2)"
kill -CONT "$(pid_of 3)"
[[ $(ask 3 "$new" "$read") = 503 ]] || fail "a new key: $(cat "$work/out")"
[[ $(ask 3 "$app" "${write[@]}") = @(401|503) ]] || fail "a revoked key: $(cat "$work/out")"
expect_equal "$(ask 3 "$(cat "$work/boss")" /status)" 200
kill -CONT "$(pid_of 1)" "$(pid_of 2)"
everywhere 200 "$new"
expect 401 3 "$app" "${write[@]}"

on 1 --timeout 60 key revoke all
everywhere 401 "$new"
expect_equal "$(field 1 "$new" state)" revoked

#!/bin/bash
# SPDX-License-Identifier: Apache-2.0
# Changes to API keys are in effect on every node when they are acknowledged.
# Keys can be disabled and filtered, and show their last use and revocation.
set -eu
# shellcheck source=tests/lib/sh/common.sh
. "${top_srcdir:?}/tests/lib/sh/common.sh"
require jq

declare -a pid
read -ra port <<<"$(free_ports 3)"
make_secret
on() { tally -s "$work/n$1/sock" "${@:2}"; }
has_voters() { on 0 --json status | jq -e ".healthy_voters == $1"; }
for n in 0 1 2; do
	join=()
	((n == 0)) || join=(--join "127.0.0.1:${port[0]}")
	start_daemon "$work/n$n" --listen-peer "127.0.0.1:${port[n]}" \
		--secret-file "$work/secret" "${join[@]}"
	pid[n]=$daemon_pid
	wait_for has_voters $((n + 1))
done
on 0 set k v

# ask NODE KEY TARGET [CURL_ARGUMENT...]: print the status.
ask() {
	curl -sS --max-time 60 --unix-socket "$work/n$1/sock" -o "$work/answer" \
		-w '%{http_code}' -H "Authorization: Bearer $2" "http://tally$3" "${@:4}"
}
read='/db/api/v1/get?key=k'
write=(/db/api/v1/set -d '{"key":"k","value":"v"}')

# Only a node that was starved of CPU time may respond with 503 first.
expect() { # STATUS NODE KEY TARGET...
	local got deadline=$((SECONDS + 120))
	while got=$(ask "${@:2}") && [ "$got" = 503 ] && ((SECONDS < deadline)); do :; done
	[ "$got" = "$1" ] || fail "node $2, $4: $got, not $1: $(cat "$work/answer")"
}
everywhere() { # STATUS KEY
	local n
	for n in 2 1 0; do
		expect "$1" "$n" "$2" "$read&consistency=local"
		expect "$1" "$n" "$2" "${write[@]}"
	done
}
field() { on "$1" --json key show "$2" | jq -er ".entity.$3"; }
names() { on 0 --json key list "$@" | jq -r '[.keys[].key_name] | sort | join(" ")'; }
is() { [ "$1" = "$2" ] || fail "'$2', not '$1'"; }

# --- Each change is made through another node.
for n in 0 1 2; do
	key=$(on "$n" key create "old$n")
	everywhere 200 "$key"
	on $(((n + 1) % 3)) key disable "$key"
	everywhere 401 "$key"
	on $(((n + 2) % 3)) key enable "$key"
	everywhere 200 "$key"
	on "$n" key revoke "$key"
	everywhere 401 "$key"
done
is revoked "$(field 1 "$key" state)"
[[ $(field 1 "$key" revoked) > $(field 1 "$key" created) ]] || fail "time of revocation"
expect_status 1 on 0 key enable "$key"
expect_status 1 on 0 key show 0123456789abcdef
everywhere 401 "$key"

# --- Disabling covers aliases and open streams, and can be repeated.
on 0 key create --ttl 30d app >"$work/app"
app=$(cat "$work/app")
times=$(field 0 "$app" 'created + .entity.expires')
! field 0 "$app" last_used >"$work/out" || fail "an unused key has a last use"
alias=$(on 2 -k "$work/app" alias create)
wait_for field 0 "$app" last_used
curl -sSN --max-time 120 --unix-socket "$work/n1/sock" -H "Authorization: Bearer $alias" \
	'http://tally/db/api/v1/watch?progress=100' >"$work/stream" &
stream=$!
wait_for grep progress "$work/stream"
on 0 key disable "$app"
on 0 key disable "$app"
everywhere 401 "$alias"
grep -q disabled "$work/answer" || fail "$(cat "$work/answer")"
wait "$stream"
grep -q '"op":"ended"' "$work/stream" || fail "the stream: $(cat "$work/stream")"

# --- Filters
on 0 tenant create shop
on 0 -t shop key create --role admin boss >"$work/boss"
on 0 key create --role readonly reader >"$work/out"
is 'app boss reader' "$(names)"
is boss "$(names --role admin)"
is app "$(names --state disabled)"
is '' "$(names --state active --role readwrite)"
is 'old0 old1 old2' "$(names --state revoked)"
is 'app boss old0 old1 old2 reader' "$(names --state all)"

# --- The administrator of a tenant has no access to another tenant's keys.
expect_status 1 on 0 -k "$work/boss" key enable "$app"
expect_status 1 on 0 -k "$work/boss" key show "$key"
is boss "$(names -k "$work/boss" --state all)"
on 0 key enable "$app"
on 0 key enable "$app"
everywhere 200 "$alias"
is "$times" "$(field 0 "$app" 'created + .entity.expires')"

# --- A node that missed changes neither refuses a new key nor accepts a write
# with a revoked one.
kill -STOP "${pid[2]}"
new=$(on 0 --timeout 60 key create new)
on 0 --timeout 60 key revoke "$app"
kill -STOP "${pid[0]}" "${pid[1]}"
kill -CONT "${pid[2]}"
[[ $(ask 2 "$new" "$read") = 503 ]] || fail "a new key: $(cat "$work/answer")"
[[ $(ask 2 "$app" "${write[@]}") = @(401|503) ]] || fail "a revoked key: $(cat "$work/answer")"
is 200 "$(ask 2 "$(cat "$work/boss")" /status)"
kill -CONT "${pid[0]}" "${pid[1]}"
everywhere 200 "$new"
expect 401 2 "$app" "${write[@]}"

on 0 --timeout 60 key revoke all
everywhere 401 "$new"
is revoked "$(field 0 "$new" state)"

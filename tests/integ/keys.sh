#!/bin/sh
# SPDX-License-Identifier: Apache-2.0
# TCP clients need an API key, which limits them to its role, tenant and prefix.
# Revoked and expired API keys are refused.
set -eu
. "${top_srcdir:?}/tests/lib/sh/common.sh"
use_socket # each client has its own listener or API key
require jq

setup() {
	start_daemon "$work/node" --listen-public 127.0.0.1:0
	address=$(listener public)
	api=http://$address/db/api/v1
	tally set app/k 1
	tally set other/k 2
	create_tenants shop
	tally -t shop set k 3
	rw=$(tally key create all)
}

test_missing_and_invalid_keys_are_refused() {
	expect_http 401 "$api/get?key=app/k"
	with_key "${rw%?}" expect_http 401 "$api/get?key=app/k"
	with_key "${rw}x" expect_http 401 "$api/get?key=app/k"
	with_key tally_ expect_http 401 "$api/get?key=app/k"
	with_key "$(echo "$rw" | tr 'A-Za-z' 'B-ZAb-za')" expect_http 401 "$api/get?key=app/k"
	with_key '' expect_http 401 "$api/get?key=app/k"
}

test_roles() {
	with_key "$rw" expect_http 200 "$api/get?key=app/k"
	with_key "$rw" expect_http 200 "$api/set" -d '{"key":"app/k","value":"4"}'
	with_key "$rw" expect_http 403 "$api/admin/api/list"
	ro=$(tally key create --role readonly looks)
	with_key "$ro" expect_http 200 "$api/get?key=other/k"
	with_key "$ro" expect_http 403 "$api/set" -d '{"key":"app/k","value":"5"}'
	expect_status 1 tally key create --role king x
	expect_status 1 tally key create --ttl 99999999999 x
}

test_the_key_determines_the_tenant() {
	shop=$(tally -t shop key create shop)
	with_key "$shop" expect_http 200 "$api/get?key=k"
	[ "$(jq -r .data "$work/out")" = 3 ] || fail "read another tenant's value"
	with_key "$shop" expect_http 404 "$api/get?key=app/k"
	with_key "$shop" expect_http 403 "$api/get?key=app/k" -H 'X-Tally-Tenant: default'
}

names() {
	with_key "$1" expect_http 200 "$api/fs/list"
	jq -r '.entries[].name' "$work/out" | tr '\n' ' '
}

test_a_prefix_limits_reads_and_listings() {
	app=$(tally key create --prefix app/ app)
	with_key "$app" expect_http 200 "$api/get?key=app/k"
	with_key "$app" expect_http 200 "$api/iterate/prefix?prefix=app/"
	with_key "$app" expect_http 200 "$api/set" -d '{"key":"app/new","value":"1"}'
	# The prefix's directory and its ancestors are visible, but not their siblings.
	with_key "$app" expect_http 200 "$api/fs/list?path=app"
	with_key "$app" expect_http 200 "$api/fs/stat?path=app"
	with_key "$app" expect_http 200 "$api/fs/stat"
	with_key "$app" expect_http 410 "$api/lock/wait?session=1"
	with_key "$app" expect_http 403 "$api/fs/stat?path=other"
	with_key "$app" expect_http 403 "$api/fs/stat?path=ap"
	one=$(tally key create --prefix a a)
	tally set apple 1
	[ "$(names "$one")" = "app apple " ] || fail "$(names "$one")"
	[ "$(names "$app")" = "app " ] || fail "$(names "$app")"
	with_key "$one" expect_http 200 "$api/fs/list?values_max=9"
	[ "$(jq -c '[.entries[].data]' "$work/out")" = '[null,"1"]' ] ||
		fail "values: $(cat "$work/out")"
	tally key revoke "$one" >"$work/out"
	one=$(tally key create --prefix apple/pie/ pie)
	with_key "$one" expect_http 200 "$api/fs/list?values_max=9"
	[ "$(jq -c '[.entries[].data]' "$work/out")" = '[null]' ] ||
		fail "a value at an ancestor path is visible: $(cat "$work/out")"
	for args in "get?key=other/k" "iterate/prefix" \
		"fs/read?path=other/k" "fs/list?path=other" "watch?prefix=a"; do
		with_key "$app" expect_http 403 "$api/$args"
	done
}

test_a_prefix_limits_writes_and_watches() {
	app=$(tally key create --prefix app/ app)
	tally set app/new 1
	curl -sSN --max-time 60 -H "Authorization: Bearer $app" "$api/watch?progress=10000" >"$work/app" &
	watching=$!
	wait_for grep -q progress "$work/app"
	with_key "$app" expect_http 403 "$api/set" -d '{"key":"other/k","value":"1"}'
	with_key "$app" expect_http 403 "$api/delete" -d '{"key":"other/k"}'
	with_key "$app" expect_http 403 "$api/txn" \
		-d '{"then":[{"op":"set","key":"app/x","value":"1"},{"op":"get","key":"other/k"}]}'
	with_key "$app" expect_http 403 "$api/fs/rename?from=app/new&to=other/new" -X POST
	with_key "$app" expect_http 403 "$api/fs/rename?from=other/k&to=app/stolen" -X POST
	with_key "$app" expect_http 403 "$api/events" -d '{"topic":"t","data":1}'
	[ "$(tally get other/k)" = 2 ] || fail "a value was changed"
	# The API key cannot locate an entry that was moved out of its prefix.
	with_key "$app" expect_http 200 "$api/fs/stat?path=app/new"
	by_inode="fs/stat?at=$(jq -r .ino "$work/out")"
	with_key "$app" expect_http 200 "$api/$by_inode"
	http 'fs/rename?from=app/new&to=other/new' -X POST
	with_key "$app" expect_http 403 "$api/$by_inode"
	tally set app/end 1
	wait_for grep -q app/end "$work/app"
	kill "$watching"
	wait "$watching" 2>/dev/null || :
	[ "$(jq -r 'select(.op != "progress") | "\(.op) \(.key)"' "$work/app" | tr '\n' ' ')" = \
		"rename app/new set app/end " ] || fail "told: $(cat "$work/app")"
	! grep other "$work/app" || fail "names outside the prefix were reported"
}

test_neither_wildcards_nor_the_admin_role_bypass_a_prefix() {
	star=$(tally key create --prefix 'x*' star)
	with_key "$star" expect_http 403 "$api/iterate/prefix?prefix=x*"
	with_key "$rw" expect_http 400 "$api/iterate/prefix?offset=100001"
	expect_status 1 tally key create --prefix /x y
	expect_status 1 tally key create --prefix a//b y
	part=$(tally key create --role admin --prefix app/ part)
	request admin/api/create -d '{"key_name":"x"}' -H "Authorization: $part"
	expect_match TALLY_EPERM
}

test_the_cli_uses_a_key() {
	echo "$rw" >"$work/key"
	[ "$(tally -u "http://$address" -k "$work/key" get app/k)" = 1 ] || fail "-k"
}

test_a_listing_has_ids_but_no_secrets() {
	app=$(tally key create --prefix app/ app)
	ro=$(tally key create --role readonly looks)
	tally -t shop key create shop
	tally key list >"$work/list"
	[ "$(wc -l <"$work/list")" -eq 5 ] || fail "list: $(cat "$work/list")"
	if grep -qF "$(echo "$rw" | cut -c 30-)" "$work/list" "$work/node/log"; then
		fail "a secret is shown"
	fi
	tally key revoke "$(sed -n 's/ .* looks$//p' "$work/list")"
	with_key "$ro" expect_http 401 "$api/get?key=app/k"
}

has_ended() {
	tally set app/k 5
	grep -q '"op":"ended"' "$work/stream"
}

test_a_revoked_key_is_refused_even_by_its_stream() {
	curl -sSN --max-time 60 -H "Authorization: Bearer $rw" "$api/watch?prefix=app/&progress=100" \
		>"$work/stream" &
	stream=$!
	wait_for grep -q progress "$work/stream"
	tally key revoke "$rw"
	with_key "$rw" expect_http 401 "$api/get?key=app/k"
	# A stream that is already open reports nothing after its API key ends.
	tally set app/late 5
	wait_for has_ended
	wait "$stream" || fail "the stream ended with $?"
	if grep -q app/late "$work/stream"; then
		fail "changes were reported after the API key ended: $(cat "$work/stream")"
	fi
	expect_status 1 tally key revoke "$rw"
}

test_an_expired_key_is_refused() {
	brief=$(tally key create --ttl 1 brief)
	wait_for with_key "$brief" responds 401 "$api/get?key=app/k"
}

test_keys_survive_a_restart() {
	app=$(tally key create --prefix app/ app)
	stop_daemon
	start_daemon "$work/node" --listen-public "$address"
	with_key "$app" expect_http 200 "$api/get?key=app/k"
	expect_equal "$(metric tally_auth_failures_total)" 0
	stop_daemon
	doctor_passes -D "$work/node/data" || fail "doctor reports a problem"
}

run_tests "$@"

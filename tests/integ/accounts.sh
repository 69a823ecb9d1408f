#!/bin/bash
# SPDX-License-Identifier: Apache-2.0
# Tenant quotas and usage reports, API key aliases and address restrictions, and
# the cluster-wide subscriber limit.
set -eu
. "${top_srcdir:?}/tests/lib/sh/common.sh"
. "$top_srcdir/tests/lib/sh/cluster.sh"
use_socket # each client has its own listener or API key
require jq

export TALLY_RAFT_HEARTBEAT_MS=50
keep_leader

# root ROUTE BODY: print the response to an administrative request on the socket.
root() {
	http "admin/$1" -d "$2" || :
}

setup() {
	start_node 1 --listen-public 127.0.0.1:0
	use 1
	api1=http://$(listener public)/db/api/v1
	create_tenants shop other lab
	key=$(root api/create '{"key_name":"shop","tenant":"shop"}' | jq -r .key)
}

# The second node makes writes visible late.
add_second_node() {
	TALLY_COMMIT_DELAY_US=300000 start_node 2 --join "$(peer 1)" --listen-public 127.0.0.1:0
	api2=http://$(at 2 listener public)/db/api/v1
	wait_for has_voters 1 2
	wait_for is_known "$key"
}

is_known() { # API_KEY
	with_key "$1" responds 200 "$api2/ping"
}

limit() {
	root limits/set "{\"api_key\":\"$key\",\"limits\":$1}" >"$work/out"
	jq -e .revision "$work/out" >/dev/null || fail "$(cat "$work/out")"
}

test_each_quota_is_enforced_and_named() {
	add_second_node
	limit '{"bytes_on_disk":350,"bytes_in_memory":50,"events_emitted":3}'
	long=$(head -c 200 /dev/zero | tr '\0' x)
	with_key "$key" expect_http 200 "$api2/set" -d "{\"key\":\"a\",\"value\":\"$long\"}"
	with_key "$key" expect_http 400 "$api2/set" -d "{\"key\":\"b\",\"value\":\"$long\"}"
	expect_equal "$(header X-Disk-Usage-Limit)" 350
	with_key "$key" expect_http 400 "$api1/cache/set" -d "{\"key\":\"b\",\"value\":\"$long\"}"
	expect_equal "$(header X-Memory-Usage-Limit)" 50
	with_key "$key" expect_http 200 "$api1/cache/set" -d '{"key":"b","value":"short"}'
	printf '1\n2\n' >"$work/lines"
	with_key "$key" expect_http 200 "$api1/events?topic=t" \
		-H 'Content-Type: application/octet-stream' --data-binary @"$work/lines"
	with_key "$key" expect_http 400 "$api2/events?topic=t" \
		-H 'Content-Type: application/octet-stream' --data-binary @"$work/lines"
	expect_equal "$(header X-Events-Limit)" 3
	expect_equal "$(header X-Current-Events)" 2
	expect_match 'of 3 events.*tally limits events='
	with_key "$key" expect_http 200 "$api2/events" -d '{"topic":"t","data":3}'
	with_key "$key" expect_http 200 "$api2/limits"
	jq -e '.usage.events_emitted == 3 and .usage.bytes_in_memory == 6 and .max_limits.events_emitted == 3
		and .usage.bytes_on_disk < 350 and .max_limits.entries == 16389' "$work/out" >/dev/null ||
		fail "$(cat "$work/out")"
	[ "$(root limits/get "{\"api_key\":\"$key\"}" | jq -S .max_limits)" = "$(jq -S .max_limits "$work/out")" ] ||
		fail "limits/get reports different limits"
	other=$(root api/create '{"key_name":"other","tenant":"other"}' | jq -r .id)
	with_key "$key" expect_http 400 "$api1/limits?api_key=$other"
	with_key "$key" expect_http 200 "$api1/limits"
	jq -e '.usage.events_emitted == 3' "$work/out" >/dev/null || fail "the response shows another tenant's usage"
	root api/delete "{\"key\":\"$other\"}" >"$work/out"
	root limits/get '{"api_key":"0123456789abcdef"}' | grep -q TALLY_ENOTFOUND || fail "an unknown API key has limits"
	root limits/set '{"tenant":"shop","limits":{"bytes":1}}' | grep -q 'unknown argument' || fail "an unknown limit was accepted"
}

is_slow() { # one process, since a busy machine may start fewer than two a second
	curl -sS -o "$work/out" -w '%{http_code}\n' -H "Authorization: Bearer $key" \
		"$api1/get?key=a[1-20]" | grep -x 429
}

test_a_tenant_has_a_rate_limit() {
	limit '{"rate_per_second_data_limit":2}'
	wait_for is_slow
}

subscribe() {
	curl -sS -N -H "Authorization: Bearer $key" "$1/events/subscribe?topic=t&progress=100" \
		>"$work/sub.$2" 2>&1 &
	track $!
	sub=$!
}

is_subscribed() {
	grep -q progress "$work/sub.$1"
}

is_admitted() {
	subscribe "$api2" 3
	wait_for test -s "$work/sub.3"
	is_subscribed 3
}

has_subscribers() {
	satisfies ".usage.subscribers == $1" "$(with_key "$key" http "$api1/limits")"
}

test_subscribers_are_counted_across_nodes() {
	add_second_node
	limit '{"subscribers":2}'
	subscribe "$api1" 1
	first=$sub
	wait_for is_subscribed 1
	subscribe "$api2" 2
	wait_for is_subscribed 2
	with_key "$key" expect_http 400 "$api1/events/subscribe?topic=t"
	expect_equal "$(header X-Subscribers-Limit)" 2
	expect_match 'quota exceeded: .* subscribers'
	end_process TERM "$first"
	wait_for is_admitted
	wait_for has_subscribers 2
}

have_ended() {
	grep -q '"op":"ended"' "$work/sub.2" && grep -q '"op":"ended"' "$work/sub.3"
}

test_one_request_disconnects_the_subscribers_of_all_nodes() {
	add_second_node
	limit '{"subscribers":2}'
	subscribe "$api1" 2
	subscribe "$api2" 3
	wait_for is_subscribed 2
	wait_for is_subscribed 3
	with_key "$key" expect_http 200 "$api1/events/shake" -X POST
	expect_json '.success and .disconnected_sessions == 2'
	wait_for have_ended
	wait_for has_subscribers 0
	# A client that disconnects before its slot is granted does not leak the slot.
	# Pausing the other node delays the grant, which needs a quorum.
	python3 - "$api1" "$key" "$(pid_of 2)" <<'END'
import fcntl, os, signal, socket, struct, sys, termios, time
host, port = sys.argv[1].split("/")[2].split(":")
request = (b"GET /db/api/v1/events/subscribe?topic=t&progress=100 HTTP/1.1\r\nHost: x\r\n"
           b"Authorization: " + sys.argv[2].encode() + b"\r\n\r\n")
s = socket.create_connection((host, int(port)))
s.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, struct.pack("ii", 1, 0))
os.kill(int(sys.argv[3]), signal.SIGSTOP)
s.sendall(request)
until = time.monotonic() + 30
while fcntl.ioctl(s, termios.TIOCOUTQ, bytes(4)) != bytes(4) and time.monotonic() < until:
    pass  # wait until the request has been delivered
s.close()
os.kill(int(sys.argv[3]), signal.SIGCONT)
END
	with_key "$key" expect_http 200 "$api1/events" -d '{"topic":"t","data":1}'
	wait_for metric_is tally_watch_streams 0
	subscribe "$api2" 4
	wait_for is_subscribed 4
	with_key "$key" expect_http 200 "$api2/events/purge" -X POST
	expect_json '.disconnected_sessions == 1'
}

test_aliases_share_the_rights_and_lifetime_of_their_key() {
	tally -t shop set a 1
	limit '{"subscribers":2}'
	with_key "$key" expect_http 200 "$api1/alias/set" -X POST
	alias=$(jq -r .alias "$work/out")
	with_key "$alias" expect_http 200 "$api1/get?key=a"
	with_key "$alias" expect_http 400 "$api1/alias/set" -X POST
	for _ in $(seq 15); do
		with_key "$key" expect_http 200 "$api1/alias/set" -X POST
	done
	with_key "$key" expect_http 400 "$api1/alias/set" -X POST
	expect_match 'already has 16 aliases'
	with_key "$key" expect_http 200 "$api1/alias/list"
	expect_json '.aliases | length == 16'
	root insight/entity_by_alias "{\"alias\":\"$alias\"}" >"$work/out"
	jq -e '.entity | .key_name == "shop" and .data_scope_uuid == "shop" and (.aliases | length == 16)
		and .usage.max_limits.subscribers == 2' "$work/out" >/dev/null || fail "$(cat "$work/out")"
	root insight/entities '{"offset":0,"limit":10}' | jq -e '.entities | length == 1' >/dev/null ||
		fail "an alias is listed as an entity"
	with_key "$alias" expect_http 403 "$api1/alias/delete" -d "{\"alias\":\"$alias\"}"
	with_key "$key" expect_http 200 "$api1/alias/delete" -d "{\"alias\":\"$alias\"}"
	with_key "$alias" expect_http 401 "$api1/get?key=a"
	with_key "$key" expect_http 200 "$api1/alias/set" -X POST
	alias=$(jq -r .alias "$work/out")
	root api/delete "{\"api_key\":\"$key\"}" >"$work/out"
	with_key "$alias" expect_http 401 "$api1/get?key=a"
}

test_limits_and_aliases_through_the_cli() {
	(umask 077 && tally -t lab key create --allow 127.0.0.1,::1 lab >"$work/lab")
	expect_status 0 tally -t lab limits entries=7 events=9
	expect_status 0 tally -t lab limits
	expect_match '^entries +0 +7$'
	TALLY_TENANT=lab expect_status 0 tally limits entries=8
	TALLY_TENANT=lab expect_status 0 tally limits
	expect_match '^entries +0 +8$'
	expect_status 2 tally limits entries
	expect_status 0 tally -k "$work/lab" alias create
	alias=$(cat "$work/out")
	expect_status 0 tally key show "$alias"
	expect_match '^allow +127.0.0.1,::1$'
	expect_match '^events +0 +9$'
	expect_status 0 tally -k "$work/lab" alias list
	expect_status 0 tally -k "$work/lab" alias revoke "$(cat "$work/out")"
	expect_status 1 tally key show "$alias"
	expect_status 0 tally config log.level debug
	refused 1 '^tally: [a-z_.]+ needs a restart' tally config data_dir /none
}

test_internal_tenants_and_other_subscribers_are_out_of_reach() {
	for route in events/shake events/purge admin/limits/get admin/tenant/clear admin/api/create; do
		request "$route" -H 'X-Tally-Tenant: _keys' -X POST
		grep -q TALLY_EINVAL "$work/out" || fail "$route of _keys: $(cat "$work/out")"
	done
	root limits/set '{"tenant":"_keys","limits":{"entries":1}}' | grep -q TALLY_EINVAL || fail "limits were set on _keys"
	some=$(root api/create '{"key_name":"some","prefix":"app/"}' | jq -r .key)
	with_key "$some" expect_http 403 "$api1/events/shake" -X POST
	with_key "$some" expect_http 403 "$api1/events/purge" -X POST
	root api/create '{"key_name":"none","allow":[""]}' | grep -q TALLY_EINVAL || fail "an empty address was accepted"
}

test_clearing_a_tenant_deletes_only_its_data() {
	create_tenants gone
	for n in $(seq 30); do
		printf '{"op":"set","key":"d/%s","value":"1"}\n' "$n"
	done | jq -cs '{then: .}' >"$work/txn"
	tally -t gone txn - <"$work/txn" >"$work/out"
	tally -t gone cache set c 1
	tally -t gone publish t 1
	echo blob | tally -t gone blob put b
	expect_status 2 tally clear gone
	expect_status 0 tally clear gone --yes
	expect_match '^deleted 33 entries$'
	expect_status 0 tally -t gone limits
	expect_match '^entries +0 '
	wait_for grep -q '"op":"clear","space":"auth","tenant_id":"gone"' n1/data/audit/audit.log
	expect_status 0 tally -t lab set stays 1
	expect_status 0 tally clear gone --yes
	expect_status 0 tally -t lab get stays
}

test_a_chunk_uploaded_to_one_node_is_committed_on_another() {
	add_second_node
	create_tenants roaming
	roaming=$(tally -t roaming key create roaming)
	with_key "$roaming" expect_http 200 "$api1/blob/chunk" -d 'one chunk'
	hash=$(jq -r .hash "$work/out")
	with_key "$roaming" expect_http 200 "$api2/blob/chunk?hash=$hash"
	python3 -c 'import sys; sys.stdout.buffer.write(bytes.fromhex(sys.argv[1]))' "$hash" >"$work/hash"
	with_key "$roaming" expect_http 400 "$api2/blob/commit?key=b&size=1" \
		--data-binary "@$work/hash"
	with_key "$roaming" expect_http 200 "$api2/blob/commit?key=b&size=9" \
		--data-binary "@$work/hash"
	tally -t roaming limits bytes=9 >/dev/null
	with_key "$roaming" expect_http 400 "$api2/blob/chunk" -d 'a larger chunk'
	expect_equal "$(header X-Disk-Usage-Limit)" 9
	tally key revoke "$roaming" >/dev/null
}

test_a_key_is_restricted_to_addresses() {
	near=$(root api/create '{"key_name":"near","allow":["127.0.0.0/8"]}' | jq -r .key)
	far=$(root api/create '{"key_name":"far","allow":["192.0.2.0/24","::1"]}' | jq -r .key)
	root api/create '{"key_name":"none","allow":["here"]}' | grep -q TALLY_EINVAL || fail "an invalid address was accepted"
	with_key "$near" expect_http 200 "$api1/iterate/prefix"
	with_key "$far" expect_http 403 "$api1/iterate/prefix"
}

has_ended() {
	tally set more 1
	grep -q '"op":"ended"' "$work/stream"
}

# An early watch, which reports changes before they are visible, reports none
# that follow the revocation of its API key.
test_an_early_watch_ends_with_its_key() {
	add_second_node
	near=$(tally -t lab key create near)
	wait_for is_known "$near"
	curl -sSN --max-time 60 -H "Authorization: Bearer $near" "$api2/watch?early=1&progress=100" \
		>"$work/stream" &
	stream=$!
	wait_for grep -q progress "$work/stream"
	tally -t lab set soon 1 # delays the visibility of the next write
	expect_status 0 tally key revoke "$near"
	expect_status 0 tally -t lab set late 1
	wait_for has_ended
	wait "$stream" || fail "the stream ended with $?"
	! grep '"late"' "$work/stream" || fail "a change after the revocation was reported"
	# It also reports the first changes of a new tenant.
	create_tenants young
	curl -sSN --max-time 60 --unix-socket "$work/n2/sock" -H 'X-Tally-Tenant: young' \
		'http://tally/db/api/v1/watch?early=1&progress=100' >"$work/young" &
	young=$!
	wait_for grep -q progress "$work/young"
	tally -t young set first 1
	tally -t young set second 1
	wait_for grep -q '"second"' "$work/young"
	grep -q '"first"' "$work/young" || fail "a change was not reported: $(cat "$work/young")"
	kill "$young"
}

test_all_keys_are_revoked_at_once() {
	tally -t lab key create second
	expect_status 0 tally key revoke all
	with_key "$key" expect_http 401 "$api1/iterate/prefix"
	[ -z "$(tally key list)" ] || fail "API keys remain: $(tally key list)"
	again=$(tally key create again)
	with_key "$again" expect_http 200 "$api1/iterate/prefix"
}

test_a_rate_limit_set_at_run_time_lasts_until_a_reload() {
	http '/admin/rate-limit?ops_per_sec=1' -X POST
	wait_for is_slow
	http config |
		jq -e '."rate_limiters.values".source == "request"' >/dev/null || fail "config shows the wrong source"
	tally reload >"$work/out"
	for _ in 1 2 3 4 5; do
		with_key "$key" expect_http 404 "$api1/get?key=none"
	done
}

run_tests "$@"

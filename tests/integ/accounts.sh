#!/bin/bash
# SPDX-License-Identifier: Apache-2.0
# Tenant quotas and usage reports, API key aliases and address restrictions, and
# the cluster-wide subscriber limit.
set -eu
# shellcheck source=tests/lib/sh/common.sh
. "${top_srcdir:?}/tests/lib/sh/common.sh"
require jq

# --- Start two nodes.
make_secret
printf 'raft: {election_timeout_ms: 2000, heartbeat_ms: 50}\n' >"$work/tally.yaml"
# shellcheck disable=SC2046 # two numbers
set -- $(free_ports 2)
start_daemon "$work/one" -c "$work/tally.yaml" --secret-file "$work/secret" \
	--listen-peer "127.0.0.1:$1" --listen-public 127.0.0.1:0
one=$TALLY_SOCKET
# The second node makes writes visible late.
{ cat "$work/tally.yaml" && echo 'commit_delay_us: 300000'; } >"$work/two.yaml"
start_daemon "$work/two" -c "$work/two.yaml" --secret-file "$work/secret" \
	--listen-peer "127.0.0.1:$2" --join "127.0.0.1:$1" --listen-public 127.0.0.1:0
two_pid=$daemon_pid
export TALLY_SOCKET=$one
api1=http://$(sed -n 's/.*listening for HTTP public=\([^ ]*\).*/\1/p' "$work/one/log")/db/api/v1
api2=http://$(sed -n 's/.*listening for HTTP public=\([^ ]*\).*/\1/p' "$work/two/log")/db/api/v1
has_two() {
	[ "$(curl -sS --unix-socket "$one" http://tally/cluster | jq '[.members[] | select(.role == "voter")] | length')" = 2 ]
}
wait_for has_two

admin=http://tally/db/api/v1/admin
# root ROUTE BODY: send an administrative request to the first node's socket.
root() {
	curl -sS --unix-socket "$one" -d "$2" "$admin/$1"
}
# request STATUS KEY CURL_ARGUMENT...: saves $work/head and $work/body.
request() {
	want=$1
	bearer=$2
	shift 2
	got=$(curl -sS --max-time 20 -D "$work/head" -o "$work/body" -w '%{http_code}' \
		-H "Authorization: Bearer $bearer" "$@")
	[ "$got" = "$want" ] || fail "$got, not $want: $* $(cat "$work/body")"
}
head_has() {
	grep -qi "^$1" "$work/head" || fail "no $1: $(cat "$work/head")"
}

create_tenants shop other lab gone roaming
key=$(root api/create '{"key_name":"shop","tenant":"shop"}' | jq -r .key)
# The second node learns of the API key shortly afterwards.
# shellcheck disable=SC2317 # wait_for calls it
is_known() {
	[ "$(curl -sS -o "$work/body" -w '%{http_code}' -H "Authorization: Bearer $key" "$api2/ping")" = 200 ]
}
wait_for is_known
limit() {
	root limits/set "{\"api_key\":\"$key\",\"limits\":$1}" >"$work/out"
	jq -e .revision "$work/out" >/dev/null || fail "$(cat "$work/out")"
}

# --- Each kind of quota is enforced and named in the response.
limit '{"bytes_on_disk":350,"bytes_in_memory":50,"events_emitted":3}'
long=$(head -c 200 /dev/zero | tr '\0' x)
request 200 "$key" -d "{\"key\":\"a\",\"value\":\"$long\"}" "$api2/set"
request 400 "$key" -d "{\"key\":\"b\",\"value\":\"$long\"}" "$api2/set"
head_has 'X-Disk-Usage-Limit: 350'
request 400 "$key" -d "{\"key\":\"b\",\"value\":\"$long\"}" "$api1/cache/set"
head_has 'X-Memory-Usage-Limit: 50'
request 200 "$key" -d '{"key":"b","value":"short"}' "$api1/cache/set"
printf '1\n2\n' >"$work/lines"
request 200 "$key" -H 'Content-Type: application/octet-stream' --data-binary @"$work/lines" \
	"$api1/events?topic=t"
request 400 "$key" -H 'Content-Type: application/octet-stream' --data-binary @"$work/lines" \
	"$api2/events?topic=t"
head_has 'X-Events-Limit: 3'
head_has 'X-Current-Events: 2'
grep -q 'of 3 events_emitted' "$work/body" || fail "$(cat "$work/body")"
request 200 "$key" -d '{"topic":"t","data":3}' "$api2/events"
request 200 "$key" "$api2/limits"
jq -e '.usage.events_emitted == 3 and .usage.bytes_in_memory == 6 and .max_limits.events_emitted == 3
	and .usage.bytes_on_disk < 350 and .max_limits.entries == 0' "$work/body" >/dev/null ||
	fail "$(cat "$work/body")"
[ "$(root limits/get "{\"api_key\":\"$key\"}" | jq -S .max_limits)" = "$(jq -S .max_limits "$work/body")" ] ||
	fail "limits/get reports different limits"
other=$(root api/create '{"key_name":"other","tenant":"other"}' | jq -r .id)
request 400 "$key" "$api1/limits?api_key=$other"
request 200 "$key" "$api1/limits"
jq -e '.usage.events_emitted == 3' "$work/body" >/dev/null || fail "the response shows another tenant's usage"
root api/delete "{\"key\":\"$other\"}" >"$work/out"
root limits/get '{"api_key":"0123456789abcdef"}' | grep -q TALLY_ENOTFOUND || fail "an unknown API key has limits"
root limits/set '{"tenant":"shop","limits":{"bytes":1}}' | grep -q 'unknown argument' || fail "an unknown limit was accepted"

# --- The request rate limit is shared by all API keys of a tenant.
limit '{"rate_per_second_data_limit":2}'
is_slow() { # one process, since a busy machine may start fewer than two a second
	curl -sS -o "$work/body" -w '%{http_code}\n' -H "Authorization: Bearer $key" \
		"$api1/get?key=a[1-20]" | grep -x 429
}
wait_for is_slow
limit '{"rate_per_second_data_limit":0}'

# --- Subscribers are counted across nodes, and a released slot can be reused.
limit '{"subscribers":2,"events_emitted":0}'
subscribe() {
	curl -sS -N -H "Authorization: Bearer $key" "$1/events/subscribe?topic=t&progress=100" \
		>"$work/sub.$2" 2>&1 &
	daemon_pids="$daemon_pids $!"
	sub=$!
}
# shellcheck disable=SC2317 # wait_for calls it
is_subscribed() {
	grep -q progress "$work/sub.$1"
}
subscribe "$api1" 1
first=$sub
wait_for is_subscribed 1
subscribe "$api2" 2
wait_for is_subscribed 2
request 400 "$key" "$api1/events/subscribe?topic=t"
head_has 'X-Subscribers-Limit: 2'
grep -q 'quota exceeded: .* subscribers' "$work/body" || fail "$(cat "$work/body")"
kill "$first"
wait "$first" || true
forget "$first"
# shellcheck disable=SC2317
is_admitted() {
	subscribe "$api2" 3
	wait_for has_response
	is_subscribed 3
}
# shellcheck disable=SC2317
has_response() {
	[ -s "$work/sub.3" ]
}
wait_for is_admitted
count() {
	curl -sS -H "Authorization: Bearer $key" "$api1/limits" | jq .usage.subscribers
}
# shellcheck disable=SC2317
are_two() {
	[ "$(count)" = 2 ]
}
wait_for are_two

# --- One request disconnects the subscribers of both nodes.
request 200 "$key" -X POST "$api1/events/shake"
jq -e '.success and .disconnected_sessions == 2' "$work/body" >/dev/null || fail "$(cat "$work/body")"
# shellcheck disable=SC2317
have_ended() {
	grep -q '"op":"ended"' "$work/sub.2" && grep -q '"op":"ended"' "$work/sub.3"
}
wait_for have_ended
# shellcheck disable=SC2317
are_none() {
	[ "$(count)" = 0 ]
}
wait_for are_none
# A client that disconnects before its slot is granted does not leak the slot.
# Pausing the other node delays the grant, which needs a quorum.
python3 - "$api1" "$key" "$two_pid" <<'END'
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
request 200 "$key" -d '{"topic":"t","data":1}' "$api1/events"
# shellcheck disable=SC2317
has_no_streams() {
	curl -sS --unix-socket "$one" http://tally/metrics | grep -q '^tally_watch_streams 0$'
}
wait_for has_no_streams
subscribe "$api2" 4
wait_for is_subscribed 4
request 200 "$key" -X POST "$api2/events/purge"
jq -e '.disconnected_sessions == 1' "$work/body" >/dev/null || fail "$(cat "$work/body")"

# --- An API key has up to 16 aliases, which share its rights and lifetime.
request 200 "$key" -X POST "$api1/alias/set"
alias=$(jq -r .alias "$work/body")
request 200 "$alias" "$api1/get?key=a"
request 400 "$alias" -X POST "$api1/alias/set"
for _ in $(seq 15); do
	request 200 "$key" -X POST "$api1/alias/set"
done
request 400 "$key" -X POST "$api1/alias/set"
grep -q 'already has 16 aliases' "$work/body" || fail "$(cat "$work/body")"
request 200 "$key" "$api1/alias/list"
jq -e '.aliases | length == 16' "$work/body" >/dev/null || fail "$(cat "$work/body")"
root insight/entity_by_alias "{\"alias\":\"$alias\"}" >"$work/out"
jq -e '.entity | .key_name == "shop" and .data_scope_uuid == "shop" and (.aliases | length == 16)
	and .usage.max_limits.subscribers == 2' "$work/out" >/dev/null || fail "$(cat "$work/out")"
root insight/entities '{"offset":0,"limit":10}' | jq -e '.entities | length == 1' >/dev/null ||
	fail "an alias is listed as an entity"
request 403 "$alias" -d "{\"alias\":\"$alias\"}" "$api1/alias/delete"
request 200 "$key" -d "{\"alias\":\"$alias\"}" "$api1/alias/delete"
request 401 "$alias" "$api1/get?key=a"
request 200 "$key" -X POST "$api1/alias/set"
alias=$(jq -r .alias "$work/body")
root api/delete "{\"api_key\":\"$key\"}" >"$work/out"
request 401 "$alias" "$api1/get?key=a"

# --- The same operations work through the CLI.
(umask 077 && tally -t lab key create --allow 127.0.0.1,::1 lab >"$work/lab")
expect_status 0 tally -t lab limits entries=7 events=9
expect_status 0 tally -t lab limits
grep -Eq '^entries +0 +7$' "$work/out" || fail "$(cat "$work/out")"
TALLY_TENANT=lab expect_status 0 tally limits entries=8
TALLY_TENANT=lab expect_status 0 tally limits
grep -Eq '^entries +0 +8$' "$work/out" || fail "the limit was set on another tenant: $(cat "$work/out")"
expect_status 2 tally limits entries
expect_status 0 tally -k "$work/lab" alias create
alias=$(cat "$work/out")
expect_status 0 tally key show "$alias"
grep -Eq '^allow +127.0.0.1,::1$' "$work/out" || fail "$(cat "$work/out")"
grep -Eq '^events +0 +9$' "$work/out" || fail "$(cat "$work/out")"
expect_status 0 tally -k "$work/lab" alias list
expect_status 0 tally -k "$work/lab" alias revoke "$(cat "$work/out")"
expect_status 1 tally key show "$alias"
expect_status 0 tally config log.level debug
expect_status 1 tally config data_dir /none
expect_err '^tally: [a-z_.]+ needs a restart'

# --- Internal tenants are inaccessible. A prefix key cannot disconnect others.
for route in events/shake events/purge admin/limits/get admin/tenant/clear admin/api/create; do
	curl -sS --unix-socket "$one" -H 'X-Tally-Tenant: _keys' -X POST "http://tally/db/api/v1/$route" \
		>"$work/out"
	grep -q TALLY_EINVAL "$work/out" || fail "$route of _keys: $(cat "$work/out")"
done
root limits/set '{"tenant":"_keys","limits":{"entries":1}}' | grep -q TALLY_EINVAL || fail "limits were set on _keys"
some=$(root api/create '{"key_name":"some","prefix":"app/"}' | jq -r .key)
request 403 "$some" -X POST "$api1/events/shake"
request 403 "$some" -X POST "$api1/events/purge"
root api/create '{"key_name":"none","allow":[""]}' | grep -q TALLY_EINVAL || fail "an empty address was accepted"

# --- Clearing a tenant deletes all of its data and no other tenant's.
for n in $(seq 30); do
	printf '{"op":"set","key":"d/%s","value":"1"}\n' "$n"
done | jq -cs '{then: .}' >"$work/txn"
tally -t gone txn - <"$work/txn" >"$work/out"
tally -t gone cache set c 1
tally -t gone publish t 1
echo blob | tally -t gone blob put b
expect_status 2 tally clear gone
expect_status 0 tally clear gone --yes
grep -q '"deleted":33' "$work/out" || fail "$(cat "$work/out")"
expect_status 0 tally -t gone limits
grep -Eq '^entries +0 ' "$work/out" || fail "$(cat "$work/out")"
# shellcheck disable=SC2317
is_audited() {
	grep -q '"op":"clear","space":"auth","tenant_id":"gone"' "$work/one/data/audit/audit.log"
}
wait_for is_audited
expect_status 0 tally -t lab set stays 1
expect_status 0 tally clear gone --yes
expect_status 0 tally -t lab get stays

# --- A chunk that is uploaded to one node can be read and committed on another.
roaming=$(tally -t roaming key create roaming)
request 200 "$roaming" "$api1/blob/chunk" -d 'one chunk'
hash=$(jq -r .hash "$work/body")
request 200 "$roaming" "$api2/blob/chunk?hash=$hash"
python3 -c 'import sys; sys.stdout.buffer.write(bytes.fromhex(sys.argv[1]))' "$hash" >"$work/hash"
request 400 "$roaming" "$api2/blob/commit?key=b&size=1" --data-binary "@$work/hash"
request 200 "$roaming" "$api2/blob/commit?key=b&size=9" --data-binary "@$work/hash"
tally -t roaming limits bytes=9 >/dev/null
request 400 "$roaming" "$api2/blob/chunk" -d 'a larger chunk'
head_has 'X-Disk-Usage-Limit: 9'
tally key revoke "$roaming" >/dev/null

# --- Address restrictions, and revoking all API keys.
near=$(root api/create '{"key_name":"near","tenant":"lab","allow":["127.0.0.0/8"]}' | jq -r .key)
far=$(root api/create '{"key_name":"far","allow":["192.0.2.0/24","::1"]}' | jq -r .key)
root api/create '{"key_name":"none","allow":["here"]}' | grep -q TALLY_EINVAL || fail "an invalid address was accepted"
request 200 "$near" "$api1/iterate/prefix"
request 403 "$far" "$api1/iterate/prefix"
# An early watch, which reports changes before they are visible, reports none
# that follow the revocation of its API key.
key=$near
wait_for is_known
curl -sSN --max-time 60 -H "Authorization: Bearer $near" "$api2/watch?early=1&progress=100" \
	>"$work/stream" &
stream=$!
wait_for grep -q progress "$work/stream"
tally -t lab set soon 1 # delays the visibility of the next write
expect_status 0 tally key revoke "$near"
expect_status 0 tally -t lab set late 1
# shellcheck disable=SC2317
has_ended() {
	tally set more 1
	grep -q '"op":"ended"' "$work/stream"
}
wait_for has_ended
wait "$stream" || fail "the stream ended with $?"
# It also reports the first changes of a new tenant.
create_tenants young
curl -sSN --max-time 60 --unix-socket "$work/two/sock" -H 'X-Tally-Tenant: young' \
	'http://tally/db/api/v1/watch?early=1&progress=100' >"$work/young" &
young=$!
wait_for grep -q progress "$work/young"
tally -t young set first 1
tally -t young set second 1
wait_for grep -q '"second"' "$work/young"
grep -q '"first"' "$work/young" || fail "a change was not reported: $(cat "$work/young")"
kill "$young"
grep -v '"late"' "$work/stream" | cmp -s "$work/stream" - || fail "told: $(cat "$work/stream")"
expect_status 0 tally key revoke all
request 401 "$near" "$api1/iterate/prefix"
[ -z "$(tally key list)" ] || fail "API keys remain: $(tally key list)"
again=$(tally key create again)
request 200 "$again" "$api1/iterate/prefix"

# --- A rate limit set at run time lasts until the configuration is reloaded.
curl -sS --unix-socket "$one" -X POST 'http://tally/admin/rate-limit?ops_per_sec=1' >"$work/out"
key=$again
wait_for is_slow
curl -sS --unix-socket "$one" http://tally/db/api/v1/config |
	jq -e '."rate_limiters.values".source == "request"' >/dev/null || fail "config shows the wrong source"
tally reload >"$work/out"
for _ in 1 2 3 4 5; do
	request 404 "$again" "$api1/get?key=none"
done

#!/bin/bash
# SPDX-License-Identifier: Apache-2.0
# InsiDB's operational guide.
# shellcheck disable=SC2016 # the rows quote commands
set -eu
# shellcheck source=tests/guides/begin
. "${top_srcdir:?}/tests/guides/begin"

guide_begin 'rate_limiters:
  values: {limit: 1000, burst: 1500}
  cache: {limit: 2000, burst: 3000}
  events: {limit: 500, burst: 750}
cache: {keys: 300s}
sessions: {max_connections: 10000}' "InsiDB, operational guide"
api=https://${public[0]}/db/api/v1
auth="Authorization: Bearer $API_KEY"
root="Authorization: Bearer $ROOT_KEY"

# subscribe NODE API_KEY: start a subscriber, and wait until it is accepted.
subscribe() {
	rm -f "$work/events"
	curl -sN -o "$work/events" -H "Authorization: Bearer $2" \
		"https://${public[$1]}/db/api/v1/events/subscribe?topic=t&progress=100" &
	subscriber=$!
	track $subscriber
	wait_for grep progress "$work/events"
}

# --- Internal interfaces

verbatim 'POST /db/internal/v1/blob/download'
head -c 100000 /dev/urandom >"$work/blob"
expect_http 200 "$api/blob/set" -H "$auth" -F key=logo -F blob=@"$work/blob"
expect_http 200 "https://${private[1]}/db/internal/v1/blob/download?key=logo" -X POST -H "$root"
cmp "$work/blob" "$work/out"

equivalent 'POST /db/internal/v1/subscriptions/{request,release}_slot' \
	'nodes take and release the slots through the log, so there is no such route'
second="https://${public[2]}/db/api/v1/events/subscribe?topic=t&progress=100"
tally limits subscribers=1
subscribe 1 "$API_KEY"
request "$second" -H "$auth"
expect_match 'subscribers'
[ "$http_status" -ge 400 ]
end_process TERM $subscriber
wait_for responds 200 "$second" -H "$auth" --max-time 2
tally limits subscribers=0

# --- Compare and swap

# post ROUTE JSON [CURL_OPTION...]: print the status.
post() {
	curl -sS -o /dev/null -w '%{http_code}' -H "$auth" -d "$2" "${@:3}" "$api/$1"
}

# The guide's incrementCounter().
increment() {
	local current status=409
	while [ "$status" = 409 ]; do
		current=$(curl -sS -H "$auth" "$api/get?key=counter" | jq -r '.data // "0"')
		status=$(post cas "$(printf '{"key":"counter","old_value":"%d","new_value":"%d"}' \
			"$current" $((current + 1)))")
	done
	[ "$status" = 200 ]
}

different 'incrementCounter() on a missing key' \
	'a swap must not revive a key that was deleted or has expired; use `setnx` first, or `bump`'
prints 412 post cas '{"key":"counter","old_value":"0","new_value":"1"}'
prints 200 post setnx '{"key":"counter","value":"0"}'

verbatim 'incrementCounter(), with three concurrent clients'
clients=()
for _ in 1 2 3; do
	for _ in 1 2 3 4 5; do increment; done &
	clients+=($!)
done
for pid in "${clients[@]}"; do wait "$pid"; done
prints 15 tally get counter

verbatim 'POST /db/api/v1/cache/setnx, cache/cas'
prints 200 post cache/setnx '{"key":"hit","value":"1"}'
prints 200 post cache/cas '{"key":"hit","old_value":"1","new_value":"2"}'
prints 2 tally cache get hit

verbatim 'the lock recipe: setnx, cas, delete'
prints 200 post setnx '{"key":"lock:resource:456","value":"me"}'
prints 409 post setnx '{"key":"lock:resource:456","value":"you"}'
prints me tally get lock:resource:456
prints 200 post cas '{"key":"lock:resource:456","old_value":"me","new_value":""}'
prints '' tally get lock:resource:456
prints 200 post delete '{"key":"lock:resource:456"}' -X DELETE
expect_http 404 'get?key=lock:resource:456'

verbatim 'POST /db/api/v1/bump'
prints 200 post bump '{"key":"bumped","value":"5"}'
prints 5 tally get bumped
prints 200 post bump '{"key":"bumped","value":"-9"}'
prints 0 tally get bumped

# --- Monitoring and the log

rates_after_a_read() {
	tally get counter && curl -sSf -H "$root" "https://${private[0]}/db/api/v1/admin/metrics/ops"
}

verbatim 'GET /db/api/v1/admin/metrics/ops'
await '"op_vs":[1-9]' rates_after_a_read

verbatim 'GET /db/api/v1/ping'
shows '"node-badge-id":"[^"]' curl -sSf -H "$auth" "https://${public[1]}/db/api/v1/ping"

equivalent 'grep "Token validation failed"' 'failed authentication is logged as a warning'
with_key insi_abc123 expect_http 401 "$api/ping"
await ip_address=127.0.0.1 grep authentication_failed "$work/node0/log"

equivalent 'grep "Successfully joined leader"' 'the message is `joined the cluster`'
await 'node_id=.*leader_id=' grep 'joined the cluster' "$work/node1/log"

not_applicable 'grep "FSM applied set_value", "TKV SetNX failed"' 'debug messages of InsiDB internals'

equivalent 'echo "insi_abc123" | base64 -d' 'API keys are opaque; use `tally key show`'
shows '^role +readwrite' tally key show "$API_KEY"

verbatim 'GET /db/api/v1/limits'
expect_http 200 "$api/limits" -H "$auth"
expect_json '.usage.bytes_on_disk > 100000 and .max_limits != null'

equivalent 'memory, disk, events and subscriptions per API key' \
	'a key of InsiDB is a tenant with one key; `tally debug usage` also counts requests per key'
create_tenants metered
metered=$(tally -t metered key create meter)
head -c 3000 /dev/zero | tally -t metered set value -
head -c 500 /dev/zero | tally -t metered cache set value -
expect_status 0 tally -t metered publish t event
subscribe 0 "$metered"
await '"subscribers":1\b' with_key "$metered" http "$api/limits"
expect_json '.usage | .events_emitted == 1 and
	(.bytes_on_disk | 3000 <= . and . < 4000) and (.bytes_in_memory | 500 <= . and . < 1000)' \
	"$work/awaited"
end_process TERM $subscriber
expect_report 'any(.keys[]; .writes >= 15 and .errors >= 1)' usage

equivalent 'curl -v -H "Authorization: Bearer $API_KEY" https://cluster:8080/db/api/v1/set' \
	'`set` requires POST'
expect_http 200 "$api/set" -H "$auth" -d '{"key":"a","value":"1"}'
prints 1000 header X-RateLimit-Limit

limit_rate() { # REQUESTS_PER_SECOND
	expect_http 200 admin/limits/set \
		-d "{\"tenant\":\"default\",\"limits\":{\"rate_per_second_data_limit\":$1}}"
}

exceeds_the_rate() {
	curl -s -H "$auth" "$api/get?key=a[1-100]" &&
		grep -i 'rate limit.*category=values operation=get ip_address=127.0.0.1' "$work/node0/log"
}

equivalent 'grep "Rate limit exceeded"' 'the log names the category, operation and client'
limit_rate 2
wait_for exceeds_the_rate
limit_rate 0

# --- Backup and recovery

equivalent 'systemctl stop insid; tar -czf backup-node.tar.gz /var/lib/insid/node/' \
	'`tally backup create` creates a tar file while the node runs'
expect_status 0 tally backup create nightly
curl -sSf -H "$root" -o "$work/backup.tar" "https://${private[0]}/db/api/v1/backups/latest/data"
shows manifest.json tar -tf "$work/backup.tar"

# pack N NAME, unpack N NAME
pack() {
	tar -C "$work/node$1" -czf "$work/$2$1.tar.gz" data
}

unpack() {
	tar -C "$work/node$1" -xzf "$work/$2$1.tar.gz"
}

launch_all() {
	local n
	unset TALLY_RAFT_ELECTION_TIMEOUT_MS # they have no leader to keep
	for n in 0 1 2; do guide_launch "$n"; done
	guide_wait_for_cluster
}

# recover_node N NAME: the cluster's latest data must survive.
recover_node() {
	local count
	count=$(tally bump count)
	guide_stop "$1"
	unpack "$1" "$2"
	guide_launch "$1"
	guide_wait_for_cluster
	guide_expect count "$count"
}

equivalent 'tar -xzf backup-node1.tar.gz -C /var/lib/insid/; systemctl start insid@node1' \
	'works as written; the node discards the outdated files and rejoins'
tally set count 10
guide_stop 0 1 2
for n in 0 1 2; do pack "$n" cold; done
launch_all
prints 11 tally bump count
pack 1 rolling || : # files change while they are read
recover_node 1 rolling
for n in 0 1 2; do recover_node "$n" cold; done
prints 15 tally get count

verbatim 'complete cluster recovery into empty directories'
guide_stop 0 1 2
for n in 0 1 2; do
	rm -r "$work/node$n/data"
	unpack "$n" cold
done
launch_all
guide_expect count 10

different 'complete cluster recovery over the existing directories' \
	'the files would mix two points in time; empty the directories first, or run `tally recover`'
prints 15 tally bump count 5
guide_stop 0 1 2
for n in 0 1 2; do
	unpack "$n" cold
	guide_launch "$n"
done
wait_for guide_has_exited 0
shows 'tally recover' tail -n 1 "$work/node0/log"
guide_stop 0 1 2
expect_status 0 tally recover -D "$work/node0/data" --yes --force
rm -r "$work"/node[12]/data
launch_all
# The archive may have overwritten the log segment with the last write.
shows '^(10|15)$' tally get count
guide_expect count "$(tally get count)"
api=https://${public[0]}/db/api/v1

# --- Scaling

equivalent 'geographic distribution' '`role: standby` joins a replica that does not vote'
begin_separate 'name: replica' 'role: standby' "join: ['127.0.0.1:${peer_port[0]}']" \
	"instance_secret_file: $work/secret" "listen: {peer: '127.0.0.1:$(free_ports 1)'}"
await '^15$' tally --local get counter
wait_for reports '.self as $self | any(.members[]; .id == $self and .role == "standby")' cluster
end_separate
expect_status 0 tally member remove replica

# --- Security

verbatim 'POST /db/api/v1/admin/api/delete'
expect_http 200 "https://${private[0]}/db/api/v1/admin/api/delete" -H "$root" \
	-d "{\"api_key\": \"$API_KEY\"}"
expect_http 401 "https://${public[1]}/db/api/v1/ping" -H "$auth"

equivalent 'check whether the key has a tombstone' '`tally key show`'
shows '^state +revoked$' tally key show "$API_KEY"

equivalent 'rotate the instance secret: all existing API keys will be invalidated' \
	'`tally rotate-secret --emergency`, without a restart'
expect_http 200 "$api/get?key=a" -H "$root"
expect_status 0 tally rotate-secret --emergency
guide_expect counter 15
expect_http 401 "$api/get?key=a" -H "$root"

#!/bin/bash
# SPDX-License-Identifier: Apache-2.0
# InsiDB's operational guide.
# shellcheck disable=SC2016,SC2034,SC2154 # commands are run later
set -eu
# shellcheck source=tests/guides/begin
. "${top_srcdir:?}/tests/guides/begin"

guide_begin 'rate_limiters: {values: {limit: 1000, burst: 1500}, cache: {limit: 2000, burst: 3000}, events: {limit: 500, burst: 750}}
cache: {keys: 300s}
sessions: {max_connections: 10000}' "InsiDB, operational guide"
api=https://${public[0]}/db/api/v1
auth="Authorization: Bearer $API_KEY"
root="Authorization: Bearer $ROOT_KEY"

# --- internal interfaces
head -c 100000 /dev/urandom >"$work/blob"
guide_run '"revision"' 'curl -sS -H "$auth" -F key=logo -F blob=@"$work/blob" "$api/blob/set"'
verbatim identical 'curl -sSf -X POST -H "$root" -o "$work/copy" "https://${private[1]}/db/internal/v1/blob/download?key=logo" && diff -s "$work/blob" "$work/copy"'
subscribe() { # NODE SECONDS: print the status
	curl -sN -m "$2" -o "$work/events$1" -w '%{http_code}\n' -H "$auth" \
		"https://${public[$1]}/db/api/v1/events/subscribe?topic=t&progress=100"
}
slots() {
	tally limits subscribers=1 || return
	curl -sN -m 120 -o "$work/events1" -H "$auth" "https://${public[1]}/db/api/v1/events/subscribe?topic=t&progress=100" &
	wait_for grep progress "$work/events1"
	subscribe 2 60
	kill $!
	await 200 subscribe 2 2 && tally limits subscribers=0
}
equivalent 'POST /db/internal/v1/subscriptions/{request,release}_slot' \
	'nodes take and release the slots through the log, so there is no such route' '^(400|429|503) 200$' 'echo $(slots)'

# --- compare and swap: the guide's counter, with three concurrent clients
counter() {
	local n=0 attempts=0 code current
	while [ "$n" -lt 5 ] && [ "$attempts" -lt 1000 ]; do
		attempts=$((attempts + 1))
		current=$(curl -sS -H "$auth" "$api/get?key=counter" | jq -r '.data // "0"')
		if [ "$current" = 0 ] && curl -sSf -o "$work/nx$1" -H "$auth" \
			-d '{"key":"counter","value":"0"}' "$api/setnx" 2>/dev/null; then :; fi
		code=$(curl -sS -o "$work/cas$1" -w '%{http_code}' -H "$auth" -H 'Content-Type: application/json' \
			-d "{\"key\":\"counter\",\"old_value\":\"$current\",\"new_value\":\"$((current + 1))\"}" "$api/cas")
		case $code in
		200) n=$((n + 1)) ;;
		409) ;;
		*) return 1 ;;
		esac
	done
	[ "$n" = 5 ]
}
counters() {
	local i pids=
	for i in 1 2 3; do
		counter "$i" &
		pids="$pids $!"
	done
	for i in $pids; do wait "$i" || return 1; done
	curl -sS -H "$auth" "$api/get?key=counter"
}
partial 'POST /db/api/v1/cas, as in incrementCounter()' \
	'a missing key returns 412; use `setnx` first, or `bump`' '"15"' counters

# post ROUTE JSON [CURL_ARGUMENT...]: print the status, and then the key's value.
post() {
	local space=${1%"${1#cache/}"}
	curl -sS -o /dev/null -w '%{http_code} ' -H "$auth" -d "$2" "${@:3}" "$api/$1"
	curl -sS -H "$auth" "$api/${space}get?key=$(jq -r .key <<<"$2")" | jq -c '.data // .code'
}
verbatim '^200 "1"$' 'post cache/setnx "{\"key\":\"hit\",\"value\":\"1\"}"'
verbatim '^200 "2"$' 'post cache/cas "{\"key\":\"hit\",\"old_value\":\"1\",\"new_value\":\"2\"}"'

# --- the guide's lock recipe
verbatim '^200 "me"$' 'post setnx "{\"key\":\"lock:resource:456\",\"value\":\"me\"}"'
verbatim '^409 "me"$' 'post setnx "{\"key\":\"lock:resource:456\",\"value\":\"you\"}"'
verbatim '^200 ""$' 'post cas "{\"key\":\"lock:resource:456\",\"old_value\":\"me\",\"new_value\":\"\"}"'
verbatim '^200 "TALLY_ENOTFOUND"$' 'post delete "{\"key\":\"lock:resource:456\"}" -X DELETE'
verbatim '^200 "5"$' 'post bump "{\"key\":\"bumped\",\"value\":\"5\"}"'
verbatim '^200 "0"$' 'post bump "{\"key\":\"bumped\",\"value\":\"-9\"}"'

# --- monitoring and the log
busy() {
	tally get counter >/dev/null && curl -sSf -H "$root" "https://${private[0]}/db/api/v1/admin/metrics/ops"
}
equivalent 'GET /db/api/v1/admin/metrics/ops' 'works as written' '"op_vs":[1-9]' 'await "op_vs.:[1-9]" busy'
verbatim '"node-badge-id":"[^"]' 'curl -sSf -H "$auth" "https://${public[1]}/db/api/v1/ping"'
curl -sS -o "$work/out" -H 'Authorization: Bearer insi_abc123' "$api/ping"
equivalent 'grep "Token validation failed"' 'failed authentication is logged as a warning' \
	'ip_address=127.0.0.1' 'await authentication_failed cat "$work/node0/log"'
equivalent 'grep "Successfully joined leader"' 'the message is `joined the cluster`' \
	'node_id=.*leader_id=' 'grep "joined the cluster" "$work/node1/log"'
not_applicable 'grep "FSM applied set_value", "TKV SetNX failed"' 'debug messages of InsiDB internals'
equivalent 'echo "insi_abc123" | base64 -d' 'API keys are opaque; use `tally key show`' \
	'^role +readwrite' 'tally key show "$API_KEY"'
verbatim '^true$' 'curl -sSf -H "Authorization: Bearer $API_KEY" "$api/limits" | jq ".usage.bytes_on_disk > 100000 and .max_limits != null"'
partial 'resource usage per API key' '`tally usage` counts requests and bytes per key; storage is counted per tenant' '^true$' \
	'tally --json usage | jq "any(.keys[]; .writes >= 15 and .errors >= 1)"'
equivalent 'curl -v -H "Authorization: Bearer $API_KEY" https://cluster:8080/db/api/v1/set' \
	'`set` requires POST' 'X-RateLimit-Limit: 1000' \
	'curl -v -H "Authorization: Bearer $API_KEY" -d "{\"key\":\"a\",\"value\":\"1\"}" "$api/set"'
limited() {
	seq 4000 | sed "s|.*|url = \"$api/get?key=a\"|" |
		curl -sS -H "$auth" -K - -o "$work/out" --parallel --parallel-max 20 2>/dev/null
	await '[Rr]ate limit' cat "$work/node0/log"
}
guide_run revision 'curl -sS --unix-socket "$TALLY_SOCKET" -d "{\"tenant\":\"default\",\"limits\":{\"rate_per_second_data_limit\":20}}" http://tally/db/api/v1/admin/limits/set'
equivalent 'grep "Rate limit exceeded"' 'the log names the category, operation and client' \
	'category=values operation=get ip_address=127.0.0.1' limited
guide_run revision 'curl -sS --unix-socket "$TALLY_SOCKET" -d "{\"tenant\":\"default\",\"limits\":{\"rate_per_second_data_limit\":0}}" http://tally/db/api/v1/admin/limits/set'

# --- backup and recovery
equivalent 'systemctl stop insid; tar -czf backup-node.tar.gz /var/lib/insid/node/' \
	'`tally backup new` creates a tar file while the node runs' 'manifest.json' \
	'tally backup new nightly && curl -sS -H "$root" -o "$work/backup.tar" "https://${private[0]}/db/api/v1/backups/latest/data" && tar -tf "$work/backup.tar"'

pack() { # status 1 means that a file changed while it was read
	tar -C "$work/node$1" -czf "$work/$2$1.tar.gz" data 2>"$work/err" || [ $? -eq 1 ] ||
		[ "$2" = rolling ]
}
unpack() {
	tar -C "$work/node$1" -xzf "$work/$2$1.tar.gz"
}
launch_all() {
	for n in 0 1 2; do guide_launch "$n"; done
	guide_wait_for_cluster
}
# recover_node N ARCHIVE: the cluster's latest data must survive.
recover_node() {
	tally bump count >"$work/count"
	guide_stop "$1"
	unpack "$1" "$2"
	guide_launch "$1"
	guide_wait_for_cluster
	guide_expect count "$(cat "$work/count")"
}

tally set count 10
guide_stop 0 1 2
for n in 0 1 2; do pack "$n" cold; done
launch_all
tally bump count >"$work/count"
pack 1 rolling
recover_node 1 rolling
for n in 0 1 2; do recover_node "$n" cold; done
equivalent 'tar -xzf backup-node1.tar.gz -C /var/lib/insid/; systemctl start insid@node1' \
	'works as written; the node discards the outdated files and rejoins' '^15$' 'tally get count'

guide_stop 0 1 2
for n in 0 1 2; do
	rm -r "$work/node$n/data"
	unpack "$n" cold
done
launch_all
equivalent 'complete cluster recovery into empty directories' 'works as written' '^10$' \
	'guide_expect count 10 && tally get count'

# Unpacking over newer files mixes two points in time on every node.
tally bump count 5 >"$work/count"
guide_stop 0 1 2
for n in 0 1 2; do
	unpack "$n" cold
	guide_launch "$n"
done
wait_for guide_has_exited 0
tail -n 1 "$work/node0/log" | grep -q 'tally recover' || fail "no advice: $(tail -n 1 "$work/node0/log")"
guide_stop 0 1 2
tally recover -D "$work/node0/data" --yes --force >"$work/out"
rm -r "$work"/node[12]/data
launch_all
# The archive may have overwritten the log segment with the last write.
partial 'complete cluster recovery over the existing directories' \
	'the nodes refuse the mixed files; empty the directories first, or run `tally recover`' '^(10|15)$' \
	'guide_expect count "$(tally get count)" && tally get count'
api=https://${public[0]}/db/api/v1

# --- scaling
replica() {
	echo "$(tally --local get counter) $(tally --json cluster | jq -r '.self as $self | .members[] | select(.id == $self) | .role')"
}
equivalent 'geographic distribution' '`role: standby` joins a replica that does not vote' '^15 standby$' \
	'with_settings "{name: replica, role: standby, join: [\"127.0.0.1:${peer_port[0]}\"], instance_secret_file: $work/secret,
		listen: {peer: \"127.0.0.1:$(free_ports 1)\"}}" await "15 standby" replica'
tally member remove replica >"$work/out"

# --- security
verbatim '^401$' 'curl -sSf -o /dev/null -X POST -H "Authorization: Bearer $ROOT_KEY" "https://${private[0]}/db/api/v1/admin/api/delete" \
	-d "{\"api_key\": \"$API_KEY\"}" && curl -sS -o /dev/null -w "%{http_code}" -H "$auth" "https://${public[1]}/db/api/v1/ping"'
equivalent 'check whether the key has a tombstone' '`tally key show`' '^state +revoked$' 'tally key show "$API_KEY"'
equivalent 'rotate the instance secret: all existing API keys will be invalidated' \
	'`tally rotate-secret --emergency`, without a restart' '^401$' \
	'tally rotate-secret --emergency >/dev/null && guide_expect counter 15 &&
		curl -sS -o /dev/null -w "%{http_code}" -H "$root" "$api/get?key=a"'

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
works '' 'curl -sSf -X POST -H "$root" -o "$work/copy" "https://${private[1]}/db/internal/v1/blob/download?key=logo" && cmp "$work/blob" "$work/copy"'
absent 'POST /db/internal/v1/subscriptions/{request,release}_slot' \
	'nodes count subscribers by entries of the log that expire with the node; nobody has to release one'

# --- compare and swap: the counter of the guide, three clients at once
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
differs 'POST /db/api/v1/cas, as in incrementCounter()' \
	'a key that is not there is 412, not 0: `setnx` first, or `bump`' '"15"' counters
works '"revision"' 'curl -sS -H "$auth" -d "{\"key\":\"hit\",\"value\":\"1\"}" "$api/cache/set" && curl -sSf -H "$auth" -d "{\"key\":\"hit\",\"old_value\":\"1\",\"new_value\":\"2\"}" "$api/cache/cas"'

# --- the lock of the guide
works '"revision"' 'curl -sSf -H "$auth" -d "{\"key\":\"lock:resource:456\",\"value\":\"me\"}" "$api/setnx"'
works '409' 'curl -sS -w "%{http_code}" -H "$auth" -d "{\"key\":\"lock:resource:456\",\"value\":\"you\"}" "$api/setnx"'
works '"revision"' 'curl -sSf -H "$auth" -d "{\"key\":\"lock:resource:456\",\"old_value\":\"me\",\"new_value\":\"\"}" "$api/cas"'
works '"revision"' 'curl -sSf -X DELETE -H "$auth" -d "{\"key\":\"lock:resource:456\"}" "$api/delete"'
works '"revision"' 'curl -sSf -H "$auth" -d "{\"key\":\"l\",\"value\":\"1\"}" "$api/cache/setnx"'
works '"data":"5"' 'curl -sSf -H "$auth" -d "{\"key\":\"bumped\",\"value\":\"5\"}" "$api/bump"'
works '"data":"0"' 'curl -sSf -H "$auth" -d "{\"key\":\"bumped\",\"value\":\"-9\"}" "$api/bump"'

# --- monitoring and the log
works '"op_vs"' 'curl -sSf -H "$root" "https://${private[0]}/db/api/v1/admin/metrics/ops"'
works '"node-badge-id"' 'curl -sSf -H "$auth" "https://${public[1]}/db/api/v1/ping"'
curl -sS -o "$work/out" -H 'Authorization: Bearer insi_abc123' "$api/ping"
works 'remote_addr=127.0.0.1' 'grep "Token validation failed during ping" "$work/node0/log"'
works 'leader_id=' 'grep "Successfully joined leader" "$work/node1/log"'
works 'node_id=' 'grep "Auto-join completed" "$work/node1/log"'
works 'key=' 'grep "FSM applied set_value" "$work/node0/log"'
works 'key=lock:resource:456 error="key already exists"' 'grep "TKV SetNX failed for valuesDb" "$work/node0/log"'
differs 'echo "insi_abc123" | base64 -d' 'a key says nothing; `tally key show` tells what it is' \
	'^role +readwrite' 'tally key show "$API_KEY"'
works '"max_limits"' 'curl -sSf -H "Authorization: Bearer $API_KEY" "$api/limits"'
differs 'curl -v -H "Authorization: Bearer $API_KEY" https://cluster:8080/db/api/v1/set' \
	'a GET of `set` is 405; every answer to a good request has the headers' 'X-RateLimit-Limit: 1000' \
	'curl -v -H "Authorization: Bearer $API_KEY" -d "{\"key\":\"a\",\"value\":\"1\"}" "$api/set"'
limited() {
	seq 4000 | sed "s|.*|url = \"$api/get?key=a\"|" |
		curl -sS -H "$auth" -K - -o "$work/out" --parallel --parallel-max 20 2>/dev/null
	grep 'Rate limit exceeded' "$work/node0/log"
}
guide_run revision 'curl -sS --unix-socket "$TALLY_SOCKET" -d "{\"tenant\":\"default\",\"limits\":{\"rate_per_second_data_limit\":20}}" http://tally/db/api/v1/admin/limits/set'
works 'category=values path=/db/api/v1/get remote_addr=127.0.0.1' limited
guide_run revision 'curl -sS --unix-socket "$TALLY_SOCKET" -d "{\"tenant\":\"default\",\"limits\":{\"rate_per_second_data_limit\":0}}" http://tally/db/api/v1/admin/limits/set'

# --- backup and recovery
differs 'systemctl stop insid; tar -czf backup-node.tar.gz /var/lib/insid/node/' \
	'nothing is stopped: a backup is consistent, verified, and a tar file' 'manifest.json' \
	'tally backup new nightly && curl -sS -H "$root" -o "$work/backup.tar" "https://${private[0]}/db/api/v1/backups/latest/data" && tar -tf "$work/backup.tar"'
guide_stop 2
rm -rf "$work/node2/data"
wait_for guide_find_gone
guide_run '' 'tally member remove "$gone" --force'
guide_start 2
wait_for guide_has_three
differs 'tar -xzf backup-node1.tar.gz -C /var/lib/insid/; systemctl start insid@node1' \
	'without a backup: `tally member remove` the old one, and an empty node gets all from the others' \
	'"data":"15"' 'curl -sSf --unix-socket "${sockets[2]}" "http://tally/db/api/v1/get?key=counter"'

# --- security
works '"revision"' 'curl -sSf -X POST -H "Authorization: Bearer $ROOT_KEY" "https://${private[0]}/db/api/v1/admin/api/delete" -d "{\"api_key\": \"$API_KEY\"}"'
guide_run 401 'curl -sS -o "$work/out" -w "%{http_code}" -H "$auth" "$api/get?key=a"'
differs 'rotate the instance secret: all existing API keys will be invalidated' \
	'`tally key revoke all` ends them at once, without a restart' 401 \
	'tally -s "${sockets[0]}" key revoke all && curl -sS -w "%{http_code}" -H "$root" "$api/get?key=a"'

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
not_applicable 'POST /db/internal/v1/subscriptions/{request,release}_slot' \
	'subscriber slots are managed automatically'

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
equivalent 'POST /db/api/v1/cas, as in incrementCounter()' \
	'a missing key returns 412; use `setnx` first, or `bump`' '"15"' counters
verbatim '"revision"' 'curl -sS -H "$auth" -d "{\"key\":\"hit\",\"value\":\"1\"}" "$api/cache/set" && curl -sSf -H "$auth" -d "{\"key\":\"hit\",\"old_value\":\"1\",\"new_value\":\"2\"}" "$api/cache/cas"'

# --- the guide's lock recipe
verbatim '"revision"' 'curl -sSf -H "$auth" -d "{\"key\":\"lock:resource:456\",\"value\":\"me\"}" "$api/setnx"'
verbatim '409' 'curl -sS -w "%{http_code}" -H "$auth" -d "{\"key\":\"lock:resource:456\",\"value\":\"you\"}" "$api/setnx"'
verbatim '"revision"' 'curl -sSf -H "$auth" -d "{\"key\":\"lock:resource:456\",\"old_value\":\"me\",\"new_value\":\"\"}" "$api/cas"'
verbatim '"revision"' 'curl -sSf -X DELETE -H "$auth" -d "{\"key\":\"lock:resource:456\"}" "$api/delete"'
verbatim '"revision"' 'curl -sSf -H "$auth" -d "{\"key\":\"l\",\"value\":\"1\"}" "$api/cache/setnx"'
verbatim '"data":"5"' 'curl -sSf -H "$auth" -d "{\"key\":\"bumped\",\"value\":\"5\"}" "$api/bump"'
verbatim '"data":"0"' 'curl -sSf -H "$auth" -d "{\"key\":\"bumped\",\"value\":\"-9\"}" "$api/bump"'

# --- monitoring and the log
verbatim '"op_vs"' 'curl -sSf -H "$root" "https://${private[0]}/db/api/v1/admin/metrics/ops"'
verbatim '"node-badge-id"' 'curl -sSf -H "$auth" "https://${public[1]}/db/api/v1/ping"'
curl -sS -o "$work/out" -H 'Authorization: Bearer insi_abc123' "$api/ping"
equivalent 'grep "Token validation failed"' 'failed authentication is logged as a warning' \
	'ip_address=127.0.0.1' 'grep authentication_failed "$work/node0/log"'
equivalent 'grep "Successfully joined leader"' 'the message is `joined the cluster`' \
	'node_id=.*leader_id=' 'grep "joined the cluster" "$work/node1/log"'
not_applicable 'grep "FSM applied set_value", "TKV SetNX failed"' 'debug messages of InsiDB internals'
equivalent 'echo "insi_abc123" | base64 -d' 'API keys are opaque; use `tally key show`' \
	'^role +readwrite' 'tally key show "$API_KEY"'
verbatim '"max_limits"' 'curl -sSf -H "Authorization: Bearer $API_KEY" "$api/limits"'
equivalent 'curl -v -H "Authorization: Bearer $API_KEY" https://cluster:8080/db/api/v1/set' \
	'`set` requires POST' 'X-RateLimit-Limit: 1000' \
	'curl -v -H "Authorization: Bearer $API_KEY" -d "{\"key\":\"a\",\"value\":\"1\"}" "$api/set"'
limited() {
	seq 4000 | sed "s|.*|url = \"$api/get?key=a\"|" |
		curl -sS -H "$auth" -K - -o "$work/out" --parallel --parallel-max 20 2>/dev/null
	grep -i 'rate limit' "$work/node0/log"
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
guide_row equivalent '`tar -xzf backup-node1.tar.gz -C /var/lib/insid/; systemctl start insid@node1`' \
	'works as written; the node discards the outdated files and rejoins'

guide_stop 0 1 2
for n in 0 1 2; do
	rm -r "$work/node$n/data"
	unpack "$n" cold
done
launch_all
guide_expect count 10
guide_row equivalent 'complete cluster recovery into empty directories' 'works as written'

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
count=$(tally get count)
[ "$count" = 10 ] || [ "$count" = 15 ] || fail "the counter never had the value $count"
guide_expect count "$count"
guide_row partial 'complete cluster recovery over the existing directories' \
	'the nodes refuse the mixed files; empty the directories first, or run `tally recover`'
api=https://${public[0]}/db/api/v1

# --- security
verbatim '"revision"' 'curl -sSf -X POST -H "Authorization: Bearer $ROOT_KEY" "https://${private[0]}/db/api/v1/admin/api/delete" -d "{\"api_key\": \"$API_KEY\"}"'
guide_run 401 'curl -sS -o "$work/out" -w "%{http_code}" -H "$auth" "$api/get?key=a"'
equivalent 'rotate the instance secret: all existing API keys will be invalidated' \
	'`tally key revoke all` takes effect without a restart' 401 \
	'tally -s "${sockets[0]}" key revoke all && curl -sS -w "%{http_code}" -H "$root" "$api/get?key=a"'

#!/bin/sh
# SPDX-License-Identifier: Apache-2.0
# Events on one node: publishing and reading, subscriptions across a restart,
# retention limits, and backups.
set -eu
# shellcheck source=tests/lib/sh/common.sh
. "${top_srcdir:?}/tests/lib/sh/common.sh"
require jq

api=http://tally/db/api/v1
TALLY_EVENTS_MAX_COUNT=5
export TALLY_EVENTS_MAX_COUNT

http() {
	curl -sS --max-time 10 --unix-socket "$TALLY_SOCKET" "$@"
}

# expect_http STATUS CODE CURL_ARGUMENT...
expect_http() {
	status=$1 code=$2
	shift 2
	is=$(http -o "$work/answer" -w '%{http_code}' "$@")
	if [ "$is" != "$status" ] || ! grep -qF "$code" "$work/answer"; then
		fail "$*: $is $(cat "$work/answer")"
	fi
}

# events TOPIC: print the retained events, one per line.
events() {
	http "$api/events?topic=$1" | jq -c '.events[].data'
}

has_lines() {
	[ "$(wc -l <"$1")" -ge "$2" ]
}

start_daemon "$work/node"

# --- Event data is any JSON value, preserved verbatim, or any line of text.
expect_http 200 sequence "$api/events" \
	-d '{"data":{ "id": 12345678901234567890, "a,}\"": [1, "x\n"] }, "topic":"t"}'
expect_http 200 sequence "$api/events" -d '{"topic":"t","data":"text"}'
printf 'a line\n3\n\377\n' | http -o /dev/null --data-binary @- \
	-H 'Content-Type: application/octet-stream' "$api/events?topic=t"
http "$api/events?topic=t" >"$work/all"
grep -qF '"data":{"id":12345678901234567890,"a,}\"":[1,"x\n"]}}' "$work/all" ||
	fail "JSON was changed: $(cat "$work/all")"
[ "$(jq -c '[.events[1:][] | .data // .data_base64]' "$work/all")" = \
	'["text","a line",3,"/w=="]' ] || fail "events: $(cat "$work/all")"
[ "$(jq '[.events[].sequence] | . == (. | unique)' "$work/all")" = true ] ||
	fail "sequence numbers do not increase"

# --- Invalid events are rejected.
expect_http 400 TALLY_EINVAL "$api/events" -d '{"topic":"t"}'
expect_http 400 TALLY_EINVAL "$api/events" -d '{"data":1}'
expect_http 400 TALLY_EINVAL "$api/events" -d '{"topic":"a/b","data":1}'
expect_http 400 'is missing' "$api/events/subscribe"
expect_http 404 TALLY_ENOTFOUND "$api/events?topic=none"
expect_http 416 TALLY_ERANGE "$api/events/subscribe?topic=t&from=9000000000000000"
expect_http 405 '' -X PUT "$api/events"

# --- A retried request publishes once.
for i in 1 2; do
	expect_http 200 sequence -H 'Idempotency-Key: e1' "$api/events" \
		-d '{"topic":"once","data":1}'
done
[ "$(events once)" = 1 ] || fail "published twice"

# --- A subscriber misses no event, even if the daemon restarts.
tally publish follow 1
tally subscribe follow --from 0 --limit 4 >"$work/follow" &
follower=$!
daemon_pids="$daemon_pids $follower"
wait_for has_lines "$work/follow" 1
stop_daemon
start_daemon "$work/node"
for n in 2 3 4; do
	tally publish follow "$n"
done
wait "$follower" || fail "subscribe exited with $?"
forget "$follower"
events follow | head -n 4 | cmp - "$work/follow" || fail "events were missed"

# --- Subscriptions and watches work over WebSocket.
ws() {
	python3 "${top_srcdir:?}/tests/lib/ws.py" "$TALLY_SOCKET" \
		"/db/api/v1/$1" "$2"
}
is_ready() {
	grep -q ready "$work/ready"
}
ws 'events/subscribe?topic=sock' 2 >"$work/ws" 2>"$work/ready" &
ws=$!
daemon_pids="$daemon_pids $ws"
wait_for is_ready
tally publish sock one
tally publish sock "$(head -c 70000 /dev/zero | tr '\0' x)"
wait "$ws" || fail "WebSocket: $(cat "$work/ready")"
forget "$ws"
[ "$(jq -r '.topic + " " + (.data | length | tostring)' "$work/ws")" = 'sock 3
sock 70000' ] || fail "WebSocket: $(head -c 300 "$work/ws")"
tally set app/k 1
[ "$(ws 'watch?prefix=app&from=0' 1 2>"$work/ready" | jq -r .key)" = app/k ] ||
	fail "watch by WebSocket: $(cat "$work/ready")"
expect_http 400 Sec-WebSocket-Version "$api/watch" -H 'Connection: Upgrade' \
	-H 'Upgrade: websocket' -H 'Sec-WebSocket-Version: 8'

# --- Only the newest events are retained, and a late subscriber is notified.
first=$(http "$api/events" -d '{"topic":"many","data":0}' | jq .sequence)
seq 1 3 | tally publish many -
for i in 4 5 6; do
	tally publish many "$i"
done
[ "$(events many | tr '\n' ' ')" = '4 5 6 ' ] ||
	fail "kept: $(events many)"
tally subscribe many --from "$first" --limit 3 >"$work/late" 2>"$work/told"
[ "$(tr '\n' ' ' <"$work/late")" = '4 5 6 ' ] || fail "late: $(cat "$work/late")"
grep -q 'no longer retained' "$work/told" || fail "the subscriber was not notified of the gap"
[ "$(http "$api/events" | jq -r '.topics[] | select(.topic == "many").events')" \
	= 3 ] || fail "the list of topics is wrong"

# --- Backups include events.
tally backup new events >/dev/null
http "$api/backups/latest/data" >"$work/backup.tar"
http -X DELETE "$api/events?topic=many" >"$work/answer"
expect_http 404 TALLY_ENOTFOUND "$api/events?topic=many"

# --- A watch on a directory reports the rename of an ancestor.
tally set far/above/key 1
timeout 20 tally watch far/above/ --limit 1 >"$work/above" &
follower=$!
moves() {
	curl -sSf --unix-socket "$TALLY_SOCKET" -o "$work/out" -X POST \
		"http://tally/db/api/v1/fs/rename?from=$1&to=$2"
}
i=0
while kill -0 "$follower" 2>/dev/null; do # the watch may not have started yet
	i=$((i + 1))
	[ "$i" -lt 500 ] || fail "the watch reported nothing"
	moves far gone
	moves gone far
done
wait "$follower" || fail "watch exited with $?"
grep -q ' rename ' "$work/above" || fail "the watch reported $(cat "$work/above")"

# --- JSON that only some parsers accept does not break a subscriber.
deep=$(printf '%0128d' 0 | tr 0 '[')$(printf '%0128d' 0 | tr 0 ']')
printf '%s\n' '{"x":"\ud83d"}' "$deep" '"last"' | tally publish strange - >"$work/out"
timeout 20 tally subscribe --from 0 --limit 3 strange >"$work/strange" ||
	fail "an event stopped the subscriber: $(cat "$work/strange")"
printf '%s\n' '{"x":"\ud83d"}' "$deep" last | cmp - "$work/strange" ||
	fail "the event was delivered as $(cat "$work/strange")"
stop_daemon
mkdir "$work/again"
tally restore --from "$work/backup.tar" --data-dir "$work/again/data"
start_daemon "$work/again"
[ "$(events many | tr '\n' ' ')" = '4 5 6 ' ] || fail "the restore lost events"
tally publish many 7
[ "$(events many | tail -n 1)" = 7 ] || fail "a restored topic rejects events"

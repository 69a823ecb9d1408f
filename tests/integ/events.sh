#!/bin/sh
# SPDX-License-Identifier: Apache-2.0
# Events on one node: publishing and reading, subscriptions across a restart,
# retention limits, and backups.
set -eu
. "${top_srcdir:?}/tests/lib/sh/common.sh"
require jq

export TALLY_EVENTS_MAX_COUNT=5

# expect_body STATUS TEXT TARGET [CURL_OPTION...]
expect_body() {
	wanted=$1 text=$2
	shift 2
	expect_http "$wanted" "$@"
	expect_match "$text"
}

# events TOPIC: print the retained events, one per line.
events() {
	http "events?topic=$1" | jq -c '.events[].data'
}

setup() {
	start_daemon "$work/node"
}

# Event data is any JSON value, preserved verbatim, or any line of text.
test_data_is_preserved_verbatim() {
	expect_body 200 sequence events \
		-d '{"data":{ "id": 12345678901234567890, "a,}\"": [1, "x\n"] }, "topic":"t"}'
	expect_body 200 sequence events -d '{"topic":"t","data":"text"}'
	printf 'a line\n3\n\377\n' | http 'events?topic=t' --data-binary @- \
		-H 'Content-Type: application/octet-stream'
	http "events?topic=t" >"$work/all"
	grep -qF '"data":{"id":12345678901234567890,"a,}\"":[1,"x\n"]}}' "$work/all" ||
		fail "JSON was changed: $(cat "$work/all")"
	[ "$(jq -c '[.events[1:][] | .data // .data_base64]' "$work/all")" = \
		'["text","a line",3,"/w=="]' ] || fail "events: $(cat "$work/all")"
	[ "$(jq '[.events[].sequence] | . == (. | unique)' "$work/all")" = true ] ||
		fail "sequence numbers do not increase"
}

test_invalid_events_are_rejected() {
	tally publish t first
	expect_body 400 TALLY_EINVAL events -d '{"topic":"t"}'
	expect_body 400 TALLY_EINVAL events -d '{"data":1}'
	expect_body 400 TALLY_EINVAL events -d '{"topic":"a/b","data":1}'
	expect_body 400 'is missing' "events/subscribe"
	expect_body 404 TALLY_ENOTFOUND "events?topic=none"
	expect_body 416 TALLY_ERANGE "events/subscribe?topic=t&from=9000000000000000"
	expect_http 405 events -X PUT
}

test_a_retried_request_publishes_once() {
	for i in 1 2; do
		expect_body 200 sequence events -H 'Idempotency-Key: e1' \
			-d '{"topic":"once","data":1}'
	done
	[ "$(events once)" = 1 ] || fail "published twice"
}

test_a_subscriber_misses_no_event_across_a_restart() {
	tally publish follow 1
	tally subscribe follow --from 0 --limit 4 >"$work/follow" &
	follower=$!
	track "$follower"
	wait_for has_lines "$work/follow" 1
	stop_daemon
	start_daemon "$work/node"
	for n in 2 3 4; do
		tally publish follow "$n"
	done
	reap "$follower" || fail "subscribe exited with $?"
	events follow | head -n 4 | cmp - "$work/follow" || fail "events were missed"
}

ws() {
	python3 "${top_srcdir:?}/tests/lib/ws.py" "$TALLY_SOCKET" \
		"/db/api/v1/$1" "$2"
}

test_websockets() {
	ws 'events/subscribe?topic=sock' 2 >"$work/ws" 2>"$work/ready" &
	ws=$!
	track "$ws"
	wait_for grep -q ready "$work/ready"
	tally publish sock one
	tally publish sock "$(head -c 70000 /dev/zero | tr '\0' x)"
	reap "$ws" || fail "WebSocket: $(cat "$work/ready")"
	[ "$(jq -r '.topic + " " + (.data | length | tostring)' "$work/ws")" = 'sock 3
sock 70000' ] || fail "WebSocket: $(head -c 300 "$work/ws")"
	tally set app/k 1
	[ "$(ws 'watch?prefix=app/k&from=0' 1 2>"$work/ready" | jq -r .key)" = app/k ] ||
		fail "watch by WebSocket: $(cat "$work/ready")"
	expect_body 400 Sec-WebSocket-Version "watch" -H 'Connection: Upgrade' \
		-H 'Upgrade: websocket' -H 'Sec-WebSocket-Version: 8'
}

# Only the newest events are retained, and a late subscriber is notified.
test_only_the_newest_events_are_retained() {
	first=$(http events -d '{"topic":"many","data":0}' | jq .sequence)
	seq 1 3 | tally publish many -
	for i in 4 5 6; do
		tally publish many "$i"
	done
	[ "$(events many | tr '\n' ' ')" = '4 5 6 ' ] ||
		fail "kept: $(events many)"
	tally subscribe many --from "$first" --limit 3 >"$work/late" 2>"$work/told"
	[ "$(tr '\n' ' ' <"$work/late")" = '4 5 6 ' ] || fail "late: $(cat "$work/late")"
	grep -q 'no longer retained' "$work/told" || fail "the subscriber was not notified of the gap"
	[ "$(http events | jq -r '.topics[] | select(.topic == "many").events')" \
		= 3 ] || fail "the list of topics is wrong"
}

publish_to_orders() {
	http events -d "{\"topic\":\"orders\",\"data\":$1}" | jq .sequence
}

# resumes_with SEQUENCE EXPECTED: that is what follows it, up to the event 9.
resumes_with() {
	stream=$(mktemp -p "$work")
	http "events/subscribe?topic=orders&from=$1" -N >"$stream" &
	wait_for grep -q '"data":9' "$stream"
	expect_equal "$(jq -r '.data // (.op | select(. == "lost"))' "$stream" | xargs)" "$2"
}

test_a_position_outlasts_a_restore() {
	first=$(publish_to_orders 1)
	second=$(publish_to_orders 2)
	tally backup download "$(tally backup create)" "$work/backup"
	lost=$(publish_to_orders 0)
	for n in 1 2; do # the second restore loses the events of the first
		stop_daemon
		mkdir "$work/restored$n"
		tally restore --from "$work/backup" -D "$work/restored$n/data"
		start_daemon "$work/restored$n"
		new=$(publish_to_orders 3)
		[ "$new" -gt "$lost" ] || fail "a number was reused"
		publish_to_orders 9
		resumes_with "$first" '2 3 9'
		resumes_with "$second" '3 9'
		resumes_with "$lost" 'lost 1 2 3 9'
		expect_equal "$(http "events?topic=orders&from=$second" | jq -c '[.events[].data]')" '[3,9]'
		lost=$new
	done
}

test_backups_include_events() {
	seq 4 6 | tally publish many -
	tally backup new events >/dev/null
	http "backups/latest/data" >"$work/backup.tar"
	http 'events?topic=many' -X DELETE
	expect_body 404 TALLY_ENOTFOUND "events?topic=many"
	stop_daemon
	mkdir "$work/again"
	tally restore --from "$work/backup.tar" --data-dir "$work/again/data"
	start_daemon "$work/again"
	[ "$(events many | tr '\n' ' ')" = '4 5 6 ' ] || fail "the restore lost events"
	tally publish many 7
	[ "$(events many | tail -n 1)" = 7 ] || fail "a restored topic rejects events"
}

test_a_watch_reports_the_rename_of_an_ancestor() {
	tally set far/above/key 1
	timeout 120 tally watch far/above/ --limit 1 >"$work/above" &
	follower=$!
	i=0
	while kill -0 "$follower" 2>/dev/null; do # the watch may not have started yet
		i=$((i + 1))
		[ "$i" -lt 500 ] || fail "the watch reported nothing"
		http 'fs/rename?from=far&to=gone' -X POST
		http 'fs/rename?from=gone&to=far' -X POST
	done
	wait "$follower" || fail "watch exited with $?"
	grep -q ' rename ' "$work/above" || fail "the watch reported $(cat "$work/above")"
}

test_unusual_json_does_not_break_a_subscriber() {
	deep=$(printf '%0128d' 0 | tr 0 '[')$(printf '%0128d' 0 | tr 0 ']')
	printf '%s\n' '{"x":"\ud83d"}' "$deep" '"last"' | tally publish strange - >"$work/out"
	timeout 120 tally subscribe --from 0 --limit 3 strange >"$work/strange" ||
		fail "an event stopped the subscriber: $(cat "$work/strange")"
	printf '%s\n' '{"x":"\ud83d"}' "$deep" last | cmp - "$work/strange" ||
		fail "the event was delivered as $(cat "$work/strange")"
}

run_tests "$@"

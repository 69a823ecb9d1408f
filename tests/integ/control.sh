#!/bin/sh
# SPDX-License-Identifier: Apache-2.0
# The controls and debug routes of a single node, its HTTP timeouts, and the
# limits that a reload changes.
set -eu
. "${top_srcdir:?}/tests/lib/sh/common.sh"
use_socket # administration
require curl jq python3

api=127.0.0.1:$(free_ports 1)
port=127.0.0.1:$(free_ports 1)
yaml=$work/tally.yaml
base="listen: {private: '$api', metrics: '$port'}
name: solo"
metrics_url=http://$port/metrics

setup() {
	echo "$base" >"$yaml"
	start_daemon "$work/node" -c "$yaml"
	key=$(tally key create --role admin operator)
}

reload_with() {
	printf '%s\n' "$base" "$@" >"$yaml"
	expect_report '.needs_restart == []' reload
}

test_metrics_port_serves_nothing_else() {
	expect_http 401 "http://$api/metrics"
	for route in metrics healthz livez readyz; do
		expect_http 200 "http://$port/$route"
	done
	for route in status db/api/v1/get?key=a debug/threads ui/; do
		with_key "$key" expect_http 404 "http://$port/$route"
	done
	expect_http 404 "http://$port/admin/shutdown" -X POST
	expect_http 405 "http://$port/metrics" -X POST
	expect_http 400 "http://$port/metrics?bogus=1"
}

test_requests_are_counted_by_endpoint_and_key() {
	tally key create --role readwrite counted >"$work/counted"
	for i in 1 2 3; do
		with_key "$(cat "$work/counted")" expect_http 200 "http://$api/db/api/v1/bump" \
			-d '{"key":"n","value":1}'
	done
	expect_status 1 tally -k "$work/counted" cad n 7
	metric_is 'tally_endpoint_requests_total{endpoint="bump"}' 3
	metric_is 'tally_endpoint_duration_seconds_count{endpoint="bump"}' 3
	metric_is 'tally_endpoint_errors_total{endpoint="cad",code="4xx"}' 1
	metric_is 'tally_errors_total{type="TALLY_ECOMPARE",code="4xx"}' 1
	expect_report '[.keys[] | select(.writes == 4)][0] |
		.requests == 4 and .errors == 1 and .received_bytes > 63' usage
	[ "$(metric tally_store_readers)" -ge 1 ] || fail "no LMDB readers"
	[ "$(metric process_max_fds)" -gt "$(metric process_open_fds)" ] || fail "fds"
}

test_unknown_routes_add_no_series() {
	expect_http 404 "http://$api/none"
	before=$(http "$metrics_url" | grep -c '^tally_e')
	curl -s -o /dev/null "http://$api/none/[1-50]"
	[ "$(http "$metrics_url" | grep -c '^tally_e')" = "$before" ] ||
		fail "requests for unknown routes added series"
}

test_drain_fails_readiness_only() {
	expect_status 0 tally drain
	expect_http 503 "http://$port/readyz"
	expect_match draining
	expect_http 200 "http://$port/healthz"
	tally set drained yes
	expect_status 0 tally undrain
	expect_http 200 "http://$port/readyz"
}

has_no_chunks() {
	tally gc && metric_is tally_blob_chunks 0
}

test_gc_removes_only_unused_chunks() {
	echo retained | tally blob put retained
	echo deleted | tally blob put deleted
	stop_daemon # the uploads must not race with the grace period
	TALLY_BLOBS_GRACE=1 start_daemon "$work/node" -c "$yaml"
	tally blob rm deleted
	tally gc
	[ "$(tally blob get retained)" = retained ] || fail "gc removed a used chunk"
	tally blob rm retained
	tally history purge retained --yes
	tally history purge deleted --yes
	wait_for has_no_chunks
	metric_is tally_blob_collected_total 2
}

test_log_truncate_retains_the_data() {
	http 'set?key=log[1-100]' -d '{"value":"v"}' >/dev/null
	expect_report '.last_index > 100 and .last_index - .first_index < 70' log-truncate
	wait_for grep -q 'log truncated.*first_index=' "$daemon_dir/log"
	expect_status 0 tally log-truncate
	kill_daemon
	start_daemon "$daemon_dir" -c "$yaml"
	[ "$(tally get log1)$(tally get log100)" = vv ] || fail "data was lost"
}

test_threads_are_named() {
	# The threads of job pools start on demand.
	echo data | tally blob put threads - >/dev/null
	# ThreadSanitizer starts one thread of its own.
	expect_report '[.threads[].name] |
		(["api", "raft", "apply", "blob-write", "libuv-worker"] - .) == [] and
		(indices("tallyd") | length) == (if env.enable_sanitizers == "thread" then 1 else 0 end)' \
		debug threads
	tally debug threads | grep -Eq '^[0-9]+ +raft +(sleeping|running|disk_wait) ' ||
		fail "no table of threads"
	[ "$(cat "/proc/$daemon_pid/comm")" != libuv-worker ] || fail "the process was renamed"
	expect_report '.resident_bytes > .anonymous_bytes and .anonymous_bytes > 0' debug memory
}

test_disconnect_ends_a_stream() {
	curl -sN -H "Authorization: Bearer $key" "http://$api/db/api/v1/watch" >/dev/null &
	watcher=$!
	track "$watcher"
	streams='[.connections[] | select(.state == "streaming")]'
	wait_for reports "$streams | length == 1" debug connections
	id=$(tally --json debug connections | jq "${streams}[0].id")
	expect_report "${streams}[0]"' | .operation == "watch" and .listener == "private" and
		(.client | startswith("127.0.0.1:")) and .key_id != ""' debug connections
	expect_report '.more and (.connections | length) == 1' debug connections --limit 1
	expect_report '[.keys[].subscriptions] | add == 1' usage
	expect_status 0 tally disconnect "$id"
	reap "$watcher" && fail "the client mistook the stream for complete"
	expect_report '[.keys[].subscriptions] | add == 0' usage
	refused 1 "no connection $id" tally disconnect "$id"
}

# is_closed_after TEXT: send TEXT, and wait until the daemon closes the
# connection, for less time than the default of any timeout that a test lowers.
is_closed_after() {
	python3 -c '
import socket, sys
s = socket.create_connection(sys.argv[1].split(":"), float(sys.argv[3]))
s.sendall(sys.argv[2].replace("|", "\r\n").encode())
while data := s.recv(4096):
    sys.stdout.buffer.write(data)' "$api" "$@" >"$work/out"
}

test_timeouts_are_reloadable() {
	reload_with 'timeouts: {header: 1}'
	is_closed_after 'GET /healthz HTTP/1.1|' 9
	grep -q '^HTTP/1.1 408' "$work/out" || fail "no status 408"
	reload_with 'timeouts: {header: 600, body: 1}'
	is_closed_after 'POST /db/api/v1/set HTTP/1.1|Host: a|Content-Length: 9||{' 29
	grep -q '^HTTP/1.1 408' "$work/out" || fail "no status 408"
	reload_with 'timeouts: {header: 600, body: 600, idle: 1}'
	is_closed_after 'GET /healthz HTTP/1.1|Host: a||' 100
	grep -q '^HTTP/1.1 200' "$work/out" || fail "no response"
}

test_max_conns_is_reloadable() {
	reload_with 'max_conns: 8'
	metric_is tally_http_connections_max 8
	for i in 1 2 3 4 5 6 7; do
		curl -sN -H "Authorization: Bearer $key" "http://$api/db/api/v1/watch" >/dev/null &
		track $!
	done
	wait_for metric_is tally_watch_streams 7
	successes=$(metric 'tally_http_requests_total{code="2xx"}')
	expect_http 503 "http://$api/healthz"
	metric_is 'tally_http_requests_total{code="2xx"}' "$successes"
	expect_http 200 "http://$port/healthz"
	reload_with
	expect_http 200 "http://$api/healthz"
}

cache_fits() {
	[ "$(metric tally_cache_bytes)" -le 65536 ]
}

test_cache_size_is_reloadable() {
	for i in 1 2 3 4; do
		head -c 40000 /dev/zero | tr '\0' x | tally cache set "c$i" -
	done
	wait_for not cache_fits
	reload_with 'cache: {max_bytes: 64K}'
	metric_is tally_cache_max_bytes 65536
	wait_for cache_fits
}

# Print the number of requests in the 30-day history.
history_requests() {
	http 'metrics/history?window=30d' |
		awk -F, 'NR > 1 { n += $2 } END { print n + 0 }'
}

has_history() {
	[ "$(history_requests)" -gt 20 ]
}

test_shutdown_saves_the_history() {
	http 'set?key=k[1-30]' -d '{"value":"v"}' >/dev/null
	wait_for has_history
	before=$(history_requests)
	expect_status 1 tally shutdown --node other
	refused 1 'add --node solo' tally -s "$TALLY_SOCKET,$work/absent" shutdown
	expect_status 0 tally shutdown --node solo
	reap "$daemon_pid" || fail "tallyd exited with status $?"
	start_daemon "$daemon_dir" -c "$yaml"
	[ "$(history_requests)" -ge "$before" ] || fail "the history was lost"
}

run_tests "$@"

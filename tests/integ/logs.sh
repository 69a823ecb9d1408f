#!/bin/bash
# SPDX-License-Identifier: Apache-2.0
# The content of the logs, the queries that operations guides run on them, and
# reading them with HTTP and `tally logs`.
set -eu
. "${top_srcdir:?}/tests/lib/sh/common.sh"
use_socket # monitoring
require curl jq

log=$work/tallyd.log
export TALLY_LOG_LEVEL=INFO TALLY_LOG_FORMAT=json TALLY_LOG_OUTPUT=$log \
	TALLY_LOG_ACCESS=yes TALLY_AUDIT_MAX_BYTES=128K
forged='x%22%7D%0A%7B%22level%22:%22ERROR%22%7D%0D%1B%5B2J%FF%C2%9B%E2%80%A8%5C'

setup() {
	port=$(free_ports 1)
	start_daemon "$work/node" --listen-public "127.0.0.1:$port"
	api=http://127.0.0.1:$port/db/api/v1
	create_tenants acme
	key=$(tally -t acme key create app)
}

client() { curl -s -o /dev/null -H "Authorization: Bearer $key" "$@"; }
has() { tally --json logs "$1" --lines 10000 | jq -es "any($2)"; }
expect_record() { has "$@" >/dev/null || fail "the $1 log lacks $2"; }

# The file is written later than the logs in memory, but in the same order.
wait_for_file() {
	client -H 'X-Request-Id: last' "$api/ping"
	wait_for grep -q '"request_id":"last"' "$log"
}

# Each request that is refused before it reaches a handler has one record.
expect_one_record() { # CONDITION CURL_ARGUMENT...
	client "${@:2}" || true
	wait_for has access "$1"
	[ "$(tally --json logs access --lines 10000 | jq -s "map(select($1)) | length")" = 1 ] ||
		fail "several records match $1"
}

test_the_access_log_has_one_record_per_request() {
	client -H 'X-Request-Id: req_abc123' -d '{"key":"a/b","value":"TOP-SECRET"}' "$api/set"
	expect_record access '.request_id == "req_abc123" and .level == "INFO" and
		.tenant_id == "acme" and (.actor | startswith("key:")) and .key == "a/b" and
		.path == "/db/api/v1/set" and .endpoint == .path and .status == 200 and
		.duration_ms > 0 and .ip_address == "127.0.0.1" and .message == "request" and
		(.timestamp | test("^\\d{4}-\\d\\d-\\d\\dT[0-9:.]{12}Z$"))'
	expect_status 1 tally get missing
	expect_record access ".actor == \"uid:$(id -u)\" and .status == 404 and .key == \"missing\""
	client "$api/no/such/route"
	expect_record access '.path == "/db/api/v1/no/such/route" and .status == 404'
	client -H 'X-Request-Id: large' -d "{\"key\":\"k\",\"value\":\"$(printf %020000d 0)\"}" "$api/set"
	[ "$(tally --json logs access | grep -c '"request_id":"large"')" = 1 ] ||
		fail "a large request was not logged once"
	expect_one_record '.status == 400 and .ip_address == "127.0.0.1" and .path == null' -H 'Bad(: x' "$api/ping"
	expect_one_record '.status == 431 and .actor == "anonymous"' -H "X-Long: $(printf %070000d 0)" "$api/ping"
	expect_one_record '.status == 413 and .path == "/db/api/v1/cas"' -H 'Content-Length: 999999999' -d x "$api/cas"
	expect_one_record '.status == 503 and .path == "/db/api/v1/ping"' -H 'X-Tally-Cluster: other' "$api/ping"
	expect_one_record '.status == 403 and .path == "/db/api/v1/bump"' -X OPTIONS -H 'Origin: http://other' \
		-H 'Access-Control-Request-Method: POST' "$api/bump"
	! has access '.operation == "ready" or .operation == "logs"' || fail "noise in the access log"
	! has server '.event == "http_request"' || fail "requests in the server log"
	wait_for_file
	# The guides' queries, unchanged except for the file.
	jq -r '.path' "$log" | sort | uniq -c | sort -nr | grep -q '^ *1 /db/api/v1/no/such/route$'
}

read_slowly() {
	http "/db/api/v1/get?key=a&consistency=local&min_revision=$(($(http /status | jq .revision) + 1))" &
	sleep 1.2
	tally bump n
	wait $!
	has slow '.event == "slow_query" and .duration_ms > 1000 and .operation == "get"'
}

test_the_slow_log_has_slow_requests_but_no_streams() {
	tally set a 1
	tally watch >/dev/null &
	watcher=$!
	track "$watcher"
	wait_for read_slowly
	kill "$watcher"
	wait_for has access '.operation == "watch"'
	! has slow '.operation == "watch"' || fail "a stream counts as slow"
	wait_for_file
	# The guides' queries, unchanged except for the file.
	grep -q "slow_query" "$log"
	jq 'select(.duration_ms > 1000)' "$log" | grep -q '"operation": "get"'
}

test_the_security_log() {
	for _ in 1 2 3; do
		curl -s -o /dev/null -H "Authorization: Bearer ${key%???}AAA" "$api/ping"
	done
	client "$api/get?key=../../etc/passwd"
	client --path-as-is "$api/%2e%2e/../etc/passwd"
	client "$api/logs/security"
	expect_record security '.event == "access_denied" and .operation == "logs" and .tenant_id == "acme"'
	client "$api/ping"
	wait_for has security '.event == "key_new_address"'
	tally config log.slow_ms 5000 >/dev/null
	expect_status 1 tally config log.level raft=loud
	wait_for_file
	# The guides' queries, unchanged except for the file.
	[ "$(grep "authentication_failed" "$log" | jq -r '.ip_address' | sort | uniq -c | sort -nr | xargs)" = \
		'3 127.0.0.1' ] || fail "failed attempts by address"
	[ "$(tally --json logs security | grep -cE "(sql_injection|xss_attempt|path_traversal)")" = 2 ] ||
		fail "path traversal"
	[ -z "$(jq 'select(.level == "ERROR")' "$log")" ] || fail "a forged or real error"
}

test_names_forge_nothing_and_nothing_confidential_is_logged() {
	client "$api/get?key=$forged"
	client "$api/get?key=$(printf '%%01%.0s' $(seq 255))"
	expect_record access '.key == "x\"}\n{\"level\":\"ERROR\"}\r\u001b[2J\ufffd\u009b\u2028\\"'
	expect_record access '(.key // "" | endswith("...")) and .duration_ms >= 0'
	client -X POST "$api/set?key=q&value=TOP-SECRET"
	client -d '{"key":"q","value":"TOP-SECRET","ttl":"TOP-SECRET"}' "$api/set"
	client "$api/get?key=$key"
	client "$api/$key"
	wait_for_file
	! LC_ALL=C grep -n '[^ -~]' "$log" || fail "unprintable bytes in the log"
	[ "$(jq -c . "$log" | wc -l)" = "$(wc -l <"$log")" ] || fail "a line is not one JSON object"
	for name in server access slow security audit; do
		tally --json logs "$name" --lines 10000
	done | cat - "$log" >"$work/all"
	! grep -F -e TOP-SECRET -e "${key: -20:16}" "$work/all" || fail "a value or an API key was logged"

	[ -z "$(jq 'select(.level == "ERROR")' "$log")" ] || fail "a forged or real error"
}

test_the_text_format_and_the_selection_of_lines() {
	stop_daemon
	echo 'log: {slow_ms: 1000}' >"$work/tally.yaml"
	TALLY_LOG_FORMAT=text start_daemon "$work/node" -c "$work/tally.yaml" --listen-public "127.0.0.1:$port"
	: >"$log"
	client "$api/get?key=$forged"
	echo 'log: [' >"$work/tally.yaml"
	kill -HUP "$daemon_pid"
	wait_for grep -q 'ERROR reload failed' "$log"
	! grep -v '^20[-0-9T:.]*Z [A-Z]* ' "$log" || fail "a forged text line"
	[ "$(grep "http_request" "$log" | awk '{print $1}' | cut -d'T' -f1 | sort | uniq -c | xargs)" = \
		"1 $(head -c 10 "$log")" ] || fail "requests per day"
	http /metrics | grep -qx 'tally_log_messages_total{level="error"} 1' || fail "errors are not counted"

	# Selecting lines.
	[ "$(tally --json logs --level ERROR | jq -r .message)" = 'reload failed; keeping the previous configuration' ]
	[ "$(http '/v1/logs/server?lines=2' | jq -s length)" = 2 ]
	[ -z "$(http '/v1/logs/server?lines=0' -D "$work/headers")" ]
	from=$(header X-Tally-Log-End)
	tally config log.slow_ms 7000 >/dev/null
	http "/v1/logs/server?from=$from" -D "$work/headers" | jq -es 'any(.value == "7000") and all(.level != "ERROR")' >/dev/null
	[ "$(header X-Tally-Log-Start)" = "$from" ] || fail "the start position"
	[ "$(header X-Tally-Log-End)" -gt "$from" ] || fail "the end position"
	for query in 'nothing' 'server?level=loud' 'audit?level=error' 'server?size=1' 'server?lines=1&from=1'; do
		request "/v1/logs/$query"
		expect_json '.code == "TALLY_EINVAL"'
	done
}

test_following_misses_no_line_across_rotations_and_a_restart() {
	tally --json logs audit -f --lines 1 >"$work/followed" 2>"$work/follow.err" &
	track $!
	wait_for test -s "$work/followed"
	for round in 1 2 3 4 5 6; do
		http "/db/api/v1/set?key=r$round/[1-100]&value=v" -X POST >/dev/null
		wait_for grep -q "\"r$round/100\"" "$work/followed"
	done
	jq -es 'map(.n) | . == [range(.[0]; .[-1] + 1)]' "$work/followed" >/dev/null ||
		fail "lines of the audit trail are missing or repeated"
	[ "$(tally --json logs audit --lines 10000 | jq -s '.[0].n')" -gt 1 ] || fail "no file was deleted"
	stop_daemon
	start_daemon "$work/node"
	tally set restarted 1
	wait_for grep -q '"restarted"' "$work/followed"
	jq -es 'map(.n) | . == unique' "$work/followed" >/dev/null || fail "the trail was replayed"
	grep -q 'lines may be missing' "$work/follow.err"
}

run_tests "$@"

#!/bin/bash
# SPDX-License-Identifier: Apache-2.0
# Spans of a three-node cluster, decoded with the official OTLP schema.
set -eu
. "${top_srcdir:?}/tests/lib/sh/common.sh"
. "$top_srcdir/tests/lib/sh/cluster.sh"
use_socket # monitoring
require curl jq
/usr/bin/python3 -c 'import opentelemetry.proto' 2>/dev/null || {
	echo "python3-opentelemetry-proto is not installed"
	exit 77
}

spans=$work/spans
parent=00f067aa0ba902b7
port=$(free_ports 1)
export no_proxy=127.0.0.1 TALLY_LOG_ACCESS=yes TALLY_TRACING_SAMPLE_PERCENT=0
keep_leader
/usr/bin/python3 "$top_srcdir/tests/lib/otlp_collector.py" "$port" >"$spans" 2>"$work/invalid" &
collector=$!
track "$collector"
wait_for curl -s "http://127.0.0.1:$port/"

id() { printf %032x "$1"; }
# send_traced NODE TRACEPARENT TARGET [OPTION...]
send_traced() {
	at "$1" http "$3" -H "traceparent: $2" "${@:4}" >/dev/null
}
# trace NUMBER CONDITION: evaluate it on the trace's spans, which are indexed by name.
trace() {
	jq -es "def within(\$p): .parent == \$p.id and .start >= \$p.start and .end <= \$p.end;
		map(select(.trace == \"$(id "$1")\")) | INDEX(.name) | $2" "$spans"
}
expect_trace() {
	wait_for trace "$1" .request
	trace "$@" >/dev/null || fail "trace $1: $(grep "$(id "$1")" "$spans")"
}
counted() { # NODE RESULT
	at "$1" metric_exceeds "tally_trace_spans_total{result=\"$2\"}" 0
}

for url in collector:4318 ftp://collector http://user:PASSWORD@collector http://; do
	expect_status 2 env "TALLY_TRACING_ENDPOINT=$url" tallyd -D "$work/none" --check-config
	expect_err 'TALLY_TRACING_ENDPOINT: must be http'
	! grep PASSWORD "$work/err" || fail "the password was printed"
done

TALLY_TRACING_ENDPOINT=http://127.0.0.1:$port launch 1
wait_for readyz_is 1 200
TALLY_TRACING_ENDPOINT=http://127.0.0.1:$port/v1/traces launch 2 --join "$(peer 1)"
launch 3 --join "$(peer 1)"
wait_for_three_voters

# --- tracing is off by default, but the logs still show the trace ID
send_traced 3 "00-$(id 1)-$parent-01" ping
on 3 --json logs access | jq -es "any(.trace_id == \"$(id 1)\")" >/dev/null

# --- requests that are not sampled, and invalid headers
for header in "00-$(id 2)-$parent-00" "00-$(id 2)-$parent-01-more" "ff-$(id 2)-$parent-01" \
	"00-$(id 2)-0000000000000000-01" "00-$(id 0)-$parent-01" "00-$(id 2)-${parent^^}-01" 00 ---; do
	send_traced 1 "$header" ping
done

# --- a write at the leader, a forwarded write, and a read
holds 1 ".leader == .self" || fail "node 1 lost the leadership"
send_traced 1 "00-$(id 3)-$parent-01" set -d '{"key":"SECRET","value":"SECRET"}' -H 'tracestate: vendor=x'
send_traced 2 "00-$(id 4)-$parent-01" set -d '{"key":"SECRET","value":"SECRET"}'
send_traced 2 "01-$(id 5)-$parent-09-future" 'get?key=SECRET' -H $'tracestate: \xff'
# shellcheck disable=SC2016 # jq's variables
{
	expect_trace 3 '.request as $r | keys == ["apply", "replicate", "request"] and
		all(.replicate, .apply; within($r)) and .replicate.end <= .apply.start and
		all(.state == "vendor=x") and $r.kind == "SPAN_KIND_SERVER" and
		$r.parent == "'$parent'" and $r["http.response.status_code"] == 200 and
		$r["db.operation.name"] == "set" and $r["service.name"] == "tallyd"'
	expect_trace 4 '.request as $r | .forward as $f | length == 4 and ($f | within($r)) and
		all(.replicate, .apply; within($f) and .end > .start) and
		.apply["tally.revision"] > 0 and $f["tally.leader_id"] != $r["service.instance.id"]'
}
expect_trace 5 'keys == ["request"] and .request.state == "" and (.request.start / 1e6 - now | fabs) < 600'
[ "$(wc -l <"$spans")" = 8 ] || fail "unexpected spans: $(cat "$spans")"
! grep SECRET "$spans" || fail "a span has a key or a value"
wait_for counted 1 exported

# --- sampling starts new traces
on 1 config tracing.sample_percent 100 >/dev/null
on 1 ping >/dev/null
wait_for jq -es 'any(.parent == "" and .["db.operation.name"] == "ping")' "$spans"

# --- a tripped breaker drops spans, and a reset resumes the export
breaker() { on "$1" --json breaker status tracing | jq -e ".breakers[0] | $2"; }
on 2 breaker trip tracing >/dev/null
send_traced 2 "00-$(id 7)-$parent-01" ping
wait_for breaker 2 '.state == "tripped" and .refusals > 0 and .failures == 0'
wait_for counted 2 dropped
on 2 breaker reset tracing >/dev/null
send_traced 2 "00-$(id 8)-$parent-01" ping
expect_trace 8 .request
trace 7 'length == 0' >/dev/null || fail "a span passed the tripped breaker"

# --- the remaining spans are sent at shutdown
send_traced 2 "00-$(id 6)-$parent-01" ping
stop_node 2
trace 6 .request >/dev/null || fail "the last span was lost"
[ ! -s "$work/invalid" ] || fail "$(cat "$work/invalid")"

# --- a collector that hangs or is down does not affect requests
pause_process "$collector"
for n in 1 2 3; do
	wait_for on 1 set hanging "$n"
done
kill -KILL "$collector"
wait_for counted 1 dropped
logged 1 'WARNING cannot export spans'
expect_status 0 on 1 set down 1

# --- failures open the breaker, and it closes once the collector is back
wait_for breaker 1 '.state == "open" and .refusals > 0'
: >"$spans"
/usr/bin/python3 "$top_srcdir/tests/lib/otlp_collector.py" "$port" >"$spans" &
track $!
wait_for breaker 1 '.state == "closed"'
wait_for test -s "$spans"
wait_for logged 1 'exporting spans again'

#!/bin/sh
# SPDX-License-Identifier: Apache-2.0
# The circuit breaker of S3, with a real MinIO: an operator trips it, and
# failures open it.
set -eu
. "${top_srcdir:?}/tests/lib/sh/common.sh"
. "$top_srcdir/tests/lib/sh/minio.sh"
use_socket # administration
require jq

breaker() {
	tally --json breaker status s3 | jq -r ".breakers[0].$1"
}

tripped_breaker_sends_nothing() {
	expect_status 0 tally backup new before
	http '/admin/circuit-breaker/trip?service=s3' -X POST | grep -q '"tripped"'
	objects=$(s3_curl 'tally?list-type=2')
	tally --timeout "$refusal_timeout" backup new refused 2>"$work/err" &&
		fail "a backup passed the breaker"
	expect_err 'tally breaker reset s3'
	[ "$(s3_curl 'tally?list-type=2')" = "$objects" ] || fail "the bucket changed"
	[ "$(breaker refusals)" -gt 0 ] || fail "no refusal was counted"
	tally breaker status | grep -q '^tracing  *closed ' || fail "both breakers were tripped"
	expect_status 0 tally breaker reset s3
	expect_status 0 tally backup new after
}

refuses() {
	tally --timeout 1 backup new failing || :
	[ "$(breaker state)" = open ]
}

failures_open_it_until_the_server_returns() {
	kill_minio
	wait_for refuses
	metric_is 'tally_breaker_open{service="s3"}' 1 || fail "the metric is not set"
	start_minio
	wait_for tally backup new recovered
	[ "$(breaker state)" = closed ] || fail "the breaker is $(breaker state)"
}

start_minio
TALLY_BACKUP_S3=s3://tally/backups AWS_MAX_ATTEMPTS=1 start_daemon "$work/node"
tally set k v
tripped_breaker_sends_nothing
failures_open_it_until_the_server_returns
stop_daemon

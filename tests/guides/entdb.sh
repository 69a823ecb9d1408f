#!/bin/bash
# SPDX-License-Identifier: Apache-2.0
# EntDB's operations guide.
# shellcheck disable=SC2016 # the rows quote commands
set -eu
# shellcheck source=tests/guides/begin
. "${top_srcdir:?}/tests/guides/begin"

guide_begin "archive: {dir: $work/archive}" "EntDB, operations guide"

# --- Transactions

equivalent 'POST /v1/atomic' 'the URL is the same, and the body is a TallyFS transaction'
with_key "$API_KEY" expect_http 200 "https://${public[0]}/v1/atomic" \
	-d '{"then":[{"op":"set","key":"a","value":"1"}]}'
guide_expect a 1

# --- Monitoring

verbatim 'curl -f /health'
shows '"ok"' curl -f "https://${public[0]}/health"

equivalent 'entdb_requests_total, entdb_request_duration_seconds' '`tally_endpoint_*`'
wait_for metric_is 'tally_endpoint_requests_total{endpoint="txn"}' 1
wait_for metric_is 'tally_endpoint_duration_seconds_count{endpoint="txn"}' 1

equivalent 'entdb_errors_total' '`tally_errors_total`'
not tally cad a 2
prints 1 metric 'tally_errors_total{type="TALLY_ECOMPARE",code="4xx"}'

equivalent 'entdb_sqlite_connections_active' '`tally_store_readers`'
shows '^[1-9]' metric tally_store_readers

equivalent 'netstat -an | grep 50051 | wc -l' '`tally debug connections`'
expect_report 'any(.connections[]; .operation == "debug_connections")' debug connections

equivalent 'ENTDB_LOG_LEVEL=DEBUG ENTDB_LOG_FORMAT=json ENTDB_LOG_OUTPUT=stdout' \
	'the prefix is `TALLY_`; requests are logged with `log.access`'
TALLY_LOG_LEVEL=DEBUG TALLY_LOG_FORMAT=json TALLY_LOG_OUTPUT=stdout \
	begin_separate 'log: {access: yes}'
expect_http 200 /v1/atomic -H 'X-Request-Id: req-1' -d '{"then":[]}'
await 'http_request.*req-1|req-1.*http_request' cat "$daemon_dir/log"
grep req-1 "$daemon_dir/log" | grep http_request >"$work/out"
expect_json '.timestamp and .message and .actor and .duration_ms >= 0 and .level == "INFO" and
	.tenant_id == "default" and .request_id == "req-1" and .path == "/v1/atomic"'
end_separate

equivalent 'ENTDB_TRACING_ENABLED, ENTDB_JAEGER_ENDPOINT' \
	'`tracing.endpoint` names an OTLP collector, such as Jaeger'
collector=127.0.0.1:$(free_ports 1)
trace=0af7651916cd43dd8448eb211c80319c
/usr/bin/python3 "$top_srcdir/tests/lib/otlp_collector.py" "${collector#*:}" >"$work/spans" &
track $!
wait_for curl -s "$collector"
no_proxy=127.0.0.1 begin_separate "tracing: {endpoint: 'http://$collector'}"
expect_http 200 set -d '{"key":"k","value":"v"}' -H "traceparent: 00-$trace-b7ad6b7169203331-01"
await "\"trace\": \"$trace\".*\"parent\": \"b7ad6b7169203331\"" cat "$work/spans"
end_separate

equivalent 'a report with the version, configuration and logs' '`tally support-bundle`'
expect_status 0 tally support-bundle "$work/bundle.tar.gz"
shows "$work/archive" tar -xOf "$work/bundle.tar.gz" --wildcards '*config*'

# --- Backups

create_tenants shop
tally -t shop set a shop
last_backup=tally_backup_last_success_timestamp_seconds

verbatim 'curl -X POST /admin/snapshot'
satisfies '. == 0' "$(metric $last_backup)"
curl -sSf -o "$work/out" -X POST "https://${private[0]}/admin/snapshot" \
	-H "Authorization: Bearer $ROOT_KEY"
expect_report '.state == "complete"' backup show latest

equivalent 'weekly job: restore to /tmp, verify, clean up' '`tally backup drill`'
expect_status 0 tally backup drill
shows '^[1-9]' metric tally_backup_drill_last_success_timestamp_seconds

equivalent 'tools.snapshot --tenant-id shop; restore list-snapshots' \
	'`tally backup create -t shop`; `tally backup list`'
cluster_backup_time=$(metric $last_backup)
expect_status 0 tally backup create -t shop
shows ' complete .* shop ' tally backup list

equivalent 'entdb_snapshot_age_seconds' "\`$last_backup\`, which ignores the backups of one tenant"
prints "$cluster_backup_time" metric $last_backup
satisfies 'now - . | fabs < 3600' "$cluster_backup_time"

equivalent 'restore from-snapshot --tenant-id shop --output-dir DIR' \
	'`tally restore -t shop --data-dir DIR`'
begin_restored --from "$(latest_backup)" -t shop
prints shop tally -t shop get a
end_separate

equivalent 'restore verify --data-dir DIR' '`tally doctor -D DIR`'
shows '^OK .*log is intact' doctor_passes -D "$daemon_dir/data"

equivalent 'stop the applier, restore one tenant, restart the applier' \
	'`tally restore -t shop --yes`, without stopping'
tally -t shop set a changed
tally set b new
expect_status 0 tally restore --from latest -t shop --yes
prints shop tally -t shop get a
prints new tally get b

# --- The archive

equivalent 'WAL archiving' '`archive.dir` or `archive.s3`; `tally archive cat` prints JSON lines'
wait_for is_archived
shows '"value":"new"' tally archive cat

equivalent 'restore --target-time TIME --output-dir DIR' \
	'`tally restore --from ARCHIVE TIME --data-dir DIR`'
before=$(date -u +%FT%T.%NZ)
tally set a 2
wait_for is_archived
begin_restored --from "$work/archive" "$before"
prints 1 tally get a
end_separate

equivalent 'restore replay-archive --from-position N --data-dir DIR' \
	'`tally restore --from ARCHIVE` finds the snapshot and replays the rest'
begin_restored --from "$work/archive"
prints 2 tally get a
end_separate

equivalent 'entdb_archive_lag_events' '`tally_archive_revision` and `tally_archive_lag_seconds`'
written=$(revision)
tally set a 3
wait_for metric_exceeds tally_archive_revision "$written"

# --- Lag

staleness_is() { # CONDITION
	satisfies "$1" "$(metric tally_staleness_seconds)"
}

equivalent 'curl http://localhost:9090/metrics | grep applier_lag' '`tally_staleness_seconds`'
pause_process "${pid_of[1]}" "${pid_of[2]}"
wait_for staleness_is '. > 1'
kill -CONT "${pid_of[1]}" "${pid_of[2]}"
wait_for staleness_is '0 <= . and . < 1'

not_applicable 'aws ecs update-service, kafka-topics.sh, PRAGMA cache_size' \
	'TallyFS uses neither Kafka nor SQLite'
not_applicable 'schema_cli diff' 'values have no schema'

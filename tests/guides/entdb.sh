#!/bin/bash
# SPDX-License-Identifier: Apache-2.0
# EntDB's operations guide.
# shellcheck disable=SC2016,SC2034,SC2154 # commands are run later
set -eu
# shellcheck source=tests/guides/begin
. "${top_srcdir:?}/tests/guides/begin"

guide_begin "archive: {dir: $work/archive}" "EntDB, operations guide"
admin=https://${private[0]}
ADMIN_TOKEN=$ROOT_KEY

# --- transactions
partial 'POST /v1/atomic' 'the URL is the same, but the body is a TallyFS transaction' '^1$' \
	'curl -sSf -o /dev/null -H "Authorization: Bearer $API_KEY" -d "{\"then\":[{\"op\":\"set\",\"key\":\"a\",\"value\":\"1\"}]}" \
		"https://${public[0]}/v1/atomic" && tally get a'

# --- monitoring
verbatim '"ok"' 'curl -f "https://${public[0]}/health"'
equivalent 'entdb_requests_total, entdb_request_duration_seconds' '`tally_endpoint_*`, on `listen.metrics`' '^1 1$' \
	'echo $(metric 0 "tally_endpoint_requests_total{endpoint=\"txn\"}") $(metric 0 "tally_endpoint_duration_seconds_count{endpoint=\"txn\"}")'
equivalent 'entdb_errors_total' '`tally_errors_total`' '^1$' \
	'! tally cad a 2 2>/dev/null && metric 0 "tally_errors_total{type=\"TALLY_ECOMPARE\",code=\"4xx\"}"'
equivalent 'curl http://localhost:9090/metrics | grep applier_lag' '`tally_fsm_queue_entries`' '^0$' \
	'await "^0$" metric 1 tally_fsm_queue_entries'
equivalent 'entdb_sqlite_connections_active' '`tally_store_readers`' '^[1-9]' 'metric 0 tally_store_readers'
equivalent 'netstat -an | grep 50051 | wc -l' '`tally debug connections`' debug_connections \
	'tally --json debug connections | jq -r ".connections[].operation"'
log_fields() {
	curl -sSf -o /dev/null --unix-socket "$TALLY_SOCKET" -H 'X-Request-Id: req-1' -d '{"then":[]}' http://tally/v1/atomic &&
		await req-1 cat "$daemon_dir/log" | jq -r 'select(.timestamp and .message and .actor and .duration_ms >= 0) |
			"\(.level) \(.tenant_id) \(.request_id) \(.path)"'
}
equivalent 'ENTDB_LOG_LEVEL=DEBUG ENTDB_LOG_FORMAT=json ENTDB_LOG_OUTPUT=stdout' \
	'the prefix is `TALLY_`; requests are logged with `log.access`' '^INFO default req-1 /v1/atomic$' \
	'TALLY_LOG_LEVEL=DEBUG TALLY_LOG_FORMAT=json TALLY_LOG_OUTPUT=stdout with_settings "log: {access: yes}" log_fields'
equivalent 'a report with the version, configuration and logs' '`tally support-bundle`' 'config' \
	'tally support-bundle "$work/bundle.tar.gz" >/dev/null && tar -tf "$work/bundle.tar.gz"'

# --- backup
create_tenants shop
tally -t shop set a shop
verbatim '^complete$' 'curl -sSf -o /dev/null -X POST "$admin/admin/snapshot" -H "Authorization: Bearer $ADMIN_TOKEN" &&
	tally --json backup show latest | jq -r .state'
equivalent 'entdb_snapshot_age_seconds' '`tally_backup_last_success_timestamp_seconds`' '^1$' \
	'metric 0 tally_backup_last_success_timestamp_seconds | awk -v now="$(date +%s)" "{ print now - \$1 < 3600 }"'
equivalent 'weekly job: restore to /tmp, verify, clean up' '`tally backup drill`' '^[1-9]' \
	'tally backup drill >/dev/null && metric 0 tally_backup_drill_last_success_timestamp_seconds'
equivalent 'tools.snapshot --tenant-id shop; restore list-snapshots' '`tally backup new -t shop`; `tally backup list`' \
	' complete .* shop ' 'tally backup new -t shop >/dev/null && tally backup list'
equivalent 'restore from-snapshot --tenant-id shop --output-dir DIR' '`tally restore -t shop --data-dir DIR`' '^shop$' \
	'restore_and_get a -t shop'
equivalent 'stop the applier, restore one tenant, restart the applier' '`tally restore -t shop --yes`, without stopping' \
	'^shop new$' 'tally -t shop set a changed && tally set b new && tally restore --from latest -t shop --yes >/dev/null &&
		echo $(tally -t shop get a) $(tally get b)'
equivalent 'restore verify --data-dir DIR' '`tally doctor -D DIR`' '^OK ' 'doctor_passes -D "$work"/restored.*/data'
equivalent 'WAL archiving' '`archive.dir` or `archive.s3`; `tally archive cat` prints JSON lines' '"value":"1"' \
	'wait_for is_archived; tally archive cat'
equivalent 'restore --target-time TIME --output-dir DIR' '`tally restore --from ARCHIVE --time TIME --data-dir DIR`' '^1$' \
	'before=$(date -u +%FT%T.%NZ); tally set a 2; restore_archive_and_get a --time "$before"'
equivalent 'restore replay-archive --from-position N --data-dir DIR' \
	'`tally restore --from ARCHIVE` finds the snapshot and replays the rest' '^2$' 'restore_archive_and_get a'
equivalent 'entdb_archive_lag_events' '`tally_archive_revision` and `tally_archive_lag_seconds`' '^0$' \
	'await "^0$" eval "echo \$((\$(metric 0 tally_store_revision) - \$(metric 0 tally_archive_revision)))"'
exports_spans() {
	curl -sSf -o /dev/null --unix-socket "$TALLY_SOCKET" -d '{"key":"k","value":"v"}' http://tally/db/api/v1/set \
		-H 'traceparent: 00-0af7651916cd43dd8448eb211c80319c-b7ad6b7169203331-01' &&
		await 'POST /v1/traces' cat "$work/collector"
}
port=$(free_ports 1)
python3 -u -m http.server -b 127.0.0.1 -d "$work/archive" "$port" >"$work/collector" 2>&1 &
daemon_pids="$daemon_pids $!"
wait_for grep Serving "$work/collector"
equivalent 'ENTDB_TRACING_ENABLED, ENTDB_JAEGER_ENDPOINT' '`tracing.endpoint` names an OTLP collector, such as Jaeger' \
	'POST /v1/traces' 'with_settings "tracing: {endpoint: \"http://127.0.0.1:$port\"}" exports_spans'
not_applicable 'aws ecs update-service, kafka-topics.sh, PRAGMA cache_size' 'TallyFS uses neither Kafka nor SQLite'
not_applicable 'schema_cli diff' 'values have no schema'

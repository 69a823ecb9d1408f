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

# --- monitoring
equivalent 'curl http://localhost:9090/metrics | grep applier_lag' \
	'`lag_ms` and `lag_entries` of each member in /cluster' '^[0-9]+$' \
	'curl -sSf -H "Authorization: Bearer $ADMIN_TOKEN" "$admin/cluster" | jq "[.members[].lag_ms] | max | if . < 0 then 0 else . end"'
equivalent 'entdb_request_duration_seconds' '`tally_request_duration_seconds`' _bucket \
	'curl -sSf -H "Authorization: Bearer $ADMIN_TOKEN" "$admin/metrics" | grep ^tally_request_duration_seconds'
verbatim ok 'curl "https://${public[0]}/health"'
equivalent 'ENTDB_LOG_LEVEL=DEBUG ENTDB_LOG_FORMAT=json' '`TALLY_LOG_LEVEL=debug TALLY_LOG_FORMAT=json`' '"level":"INFO"' \
	'(TALLY_LOG_FORMAT=json TALLY_LOG_LEVEL=debug timeout 150 tallyd -D "$work/log1" -s "$work/lsock" 2>"$work/json" & wait_for grep ready "$work/json"; kill $!; wait); grep ready "$work/json"'

# --- transactions
partial 'POST /v1/atomic' 'the URL is the same, but the body is a TallyFS transaction' '"succeeded":true' \
	'curl -sSf -H "Authorization: Bearer $API_KEY" -d "{\"then\":[{\"op\":\"set\",\"key\":\"a\",\"value\":\"1\"}]}" "https://${public[0]}/v1/atomic"'

# --- backup
verbatim '"complete"' 'curl -sSf -X POST "$admin/admin/snapshot" -H "Authorization: Bearer $ADMIN_TOKEN"'
equivalent 'python -m dbaas.entdb_server.tools.restore list-snapshots' '`tally backup list`' '^[0-9]' 'tally backup list'
equivalent 'python -m dbaas.entdb_server.tools.restore from-snapshot --output-dir DIR' \
	'`tally restore -t TENANT`' '^1$' 'restore_and_get a -t default'
equivalent 'python -m dbaas.entdb_server.tools.restore verify' '`tally backup verify`' '^true$' \
	'tally --json backup verify latest | jq .ok'
equivalent 'WAL archiving' '`archive.dir` or `archive.s3`; `tally archive cat` prints JSON lines' '"value":"1"' \
	'wait_for is_archived; tally archive cat'
equivalent 'restore --target-time TIME --output-dir DIR' '`tally restore --from ARCHIVE --time TIME --data-dir DIR`' '^1$' \
	'before=$(date -u +%FT%T.%NZ); tally set a 2; restore_archive_and_get a --time "$before"'
equivalent 'restore replay-archive --from-position N --data-dir DIR' \
	'`tally restore --from ARCHIVE` finds the snapshot and replays the rest' '^2$' 'restore_archive_and_get a'
not_applicable 'aws ecs update-service, kafka-topics.sh, PRAGMA cache_size' 'TallyFS uses neither Kafka nor SQLite'
not_applicable 'schema_cli diff' 'values have no schema'

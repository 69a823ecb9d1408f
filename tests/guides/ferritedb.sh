#!/bin/bash
# SPDX-License-Identifier: Apache-2.0
# FerriteDB's operations guide.
# shellcheck disable=SC2016 # the rows quote commands
set -eu
# shellcheck source=tests/guides/begin
. "${top_srcdir:?}/tests/guides/begin"
. "$top_srcdir/tests/lib/sh/minio.sh"

guide_begin 'audit: {max_bytes: 64M}' "FerriteDB, operations guide"
node=https://${public[0]}
audit=$work/node0/data/audit/audit.log

# --- Configuration

equivalent 'ferritedb --config ferritedb.toml validate' '`tallyd --check-config`'
expect_status 0 tallyd -c "$work/tally.yaml" -D "$work/node0/data" --check-config
echo 'max_conns: many' >"$work/bad.yaml"
refused 2 'bad.yaml:1: max_conns' tallyd -c "$work/bad.yaml" --check-config

equivalent 'jwt_secret = "${FERRITEDB_AUTH_JWT_SECRET}"' 'any YAML value may be `${NAME}`'
echo 'max_conns: ${MANY}' >"$work/env.yaml"
MANY=77 shows 'max_conns: 77' tallyd -D "$work/node0/data" -c "$work/env.yaml" --check-config

equivalent 'export FERRITEDB_AUTH_JWT_SECRET=$(openssl rand -base64 64)' '`TALLY_INSTANCE_SECRET`'
TALLY_INSTANCE_SECRET=$(openssl rand -base64 64) \
	begin_separate "listen: {peer: '127.0.0.1:$(free_ports 1)'}"
shows '^instance_secret .*env' tally config
end_separate

equivalent 'worker_threads = 4; max_blocking_threads = 512' \
	'`io_threads`; every other thread has a fixed task'
begin_separate 'io_threads: 5' 'max_store_bytes: 64M'
expect_report '[.threads[] | select(.name == "libuv-worker")] | length == 5' debug threads

equivalent 'PRAGMA mmap_size, cache_size' '`max_store_bytes`; the kernel caches the store'
expect_report '.store_map_bytes / 1048576 | 64 <= . and . < 8192' debug memory

different 'PRAGMA synchronous = NORMAL' \
	'a node that forgot a write after a power failure could make the cluster lose it'
tally set durable 1
kill_daemon
start_daemon "$daemon_dir" # tests/fault/power_cut.sh also discards unsynced data
prints 1 tally get durable
end_separate

equivalent '[storage.s3]' '`blobs.backend: s3` and `blobs.s3`'
start_minio
begin_separate 'blobs: {backend: s3, s3: "s3://tally/blobs"}'
echo picture | tally blob put logo
shows '<Key>blobs/[0-9a-f]+/chunks/' s3_curl 'tally?list-type=2'
prints picture tally blob get logo
end_separate
kill_minio

not_applicable 'oauth2, image_transforms, full_text_search' 'these are application features'

# --- Probes and metrics

verbatim 'curl -f /api/health; curl -f /healthz'
shows '"ok"' curl -f "$node/api/health"
shows '"ok"' curl -f "$node/healthz"

verbatim 'readinessProbe: /api/readyz'
ready=https://${public[1]}/api/readyz
wait_for responds 200 "$ready"
expect_status 0 at 1 tally drain
expect_http 503 "$ready"
expect_status 0 at 1 tally undrain
wait_for responds 200 "$ready"

equivalent 'scrape_configs: targets: [localhost:8090], metrics_path: /metrics' \
	'`listen.metrics`; see contrib/prometheus'
shows '^tally_http_requests_total.* [1-9]' curl -sSf "http://${metrics[0]}/metrics"

equivalent 'storage_bytes_used' '`tally_blob_bytes`'
prints 0 metric tally_blob_bytes
head -c 100000 /dev/urandom | tally blob put picture
wait_for metric_is tally_blob_bytes 100000

equivalent 'certbot renew --dry-run' \
	'SIGHUP loads a new certificate; alert on `tally_tls_certificate_expiry_timestamp_seconds`'
expect_status 0 metric tally_tls_certificate_expiry_timestamp_seconds
expect_json '(. - now) / 86400 | round == 90'

# --- Logs, on a node that writes them as the guide expects

log=$work/ferritedb.log
address=127.0.0.1:$(free_ports 1)
begin_separate "log: {format: json, output: $log, access: yes, slow_ms: 1}" \
	"listen: {public: '$address'}" 'public_role: readwrite'
for _ in 1 2 3; do with_key none expect_http 401 "http://$address/db/api/v1/ping"; done

# count_by EVENT FIELD
count_by() {
	grep "$1" "$log" | jq -r "$2" | sort | uniq -c | sort -nr
}

logs_a_slow_write() {
	head -c 1000000 /dev/urandom | tally set large - && grep slow_query "$log" | grep /db/api/v1/set
}

logs_a_request() {
	tally ping && grep http_request "$log"
}

verbatim 'grep authentication_failed LOG | jq -r .ip_address | sort | uniq -c | sort -nr'
await '^ *3 127.0.0.1$' count_by authentication_failed .ip_address

verbatim 'grep http_request LOG | jq -r .path | sort | uniq -c | sort -nr'
await '^ *3 /db/api/v1/ping$' count_by http_request .path

verbatim 'grep slow_query LOG; jq "select(.duration_ms > 1)"'
wait_for logs_a_slow_write
await /db/api/v1/set jq 'select(.duration_ms > 1)' "$log"

equivalent 'grep -E "(sql_injection|xss_attempt|path_traversal)" security.log' \
	'`tally logs security`, or `logs/security`'
request "http://$address/db/api/v1/get?key=../../etc/passwd"
await 'ip_address=127.0.0.1.*path_traversal' tally logs security

verbatim 'jq "select(.level == \"ERROR\")"'
echo 'max_conns: many' >>"$daemon_dir.yaml"
kill -HUP "$daemon_pid"
await max_conns jq 'select(.level == "ERROR")' "$log"

equivalent 'logrotate' 'SIGHUP reopens `log.output`'
mv "$log" "$log.1"
kill -HUP "$daemon_pid"
wait_for logs_a_request
end_separate

verbatim 'jq "select(.timestamp > \"2024-01-15T00:00:00Z\")" audit.log'
await api/create jq 'select(.timestamp > "2024-01-15T00:00:00Z")' "$audit"

verbatim 'grep "user_id.*admin" audit.log'
shows api/create grep 'user_id.*admin' "$audit"

equivalent 'RUST_LOG=sqlx=debug,ferritedb=debug' \
	'`tally config log.level warning,raft=debug`, without a restart'
expect_status 0 at 2 tally config log.level warning,raft=debug
shows '^log.level .*raft=(debug|DEBUG)' at 2 tally config

# --- Backup and restore

equivalent 'sqlite3 ferritedb.db ".backup FILE"; gzip FILE' '`tally backup create`'
tally set user:1 alice
expect_status 0 tally backup create daily
prints daily backup_labels

equivalent 'gunzip -c backup.db.gz > ferritedb.db; systemctl start ferritedb' '`tally restore`'
begin_restored --from "$(latest_backup)"
prints alice tally get user:1
end_separate

equivalent 'rsync -av --link-dest storage/ backup/' '`tally backup create --incremental`'
tally set user:1 bob
expect_report .incremental backup create --incremental
begin_restored --from "$(latest_backup)"
prints bob tally get user:1
end_separate

equivalent 'test-backup-restore.sh' '`tally backup drill`'
expect_report '.state == "done"' backup drill

equivalent 'find /var/backups -name "ferritedb_*.db.gz" -mtime +30 -delete' '`backup.max_age: 30d`'
begin_separate 'backup: {max_age: 1s}'
expect_status 0 tally backup create old
wait_for satisfies 'now > . + 2' "$(date +%s)"
expect_status 0 tally backup create recent
prints recent backup_labels
end_separate

# --- Security

equivalent 'SQLCipher: PRAGMA key' \
	'`backup.key_file`; dm-crypt for the data directory, which tests/ship/dm_crypt.py tests'
make_secret "$work/old.key"
begin_separate "backup: {compression: 0, key_file: $work/old.key}"
tally set plain visible-text
old_backup=$(tally backup create)
not grep -rq visible-text "$daemon_dir/data/backups"

equivalent 'SQLCipher: PRAGMA rekey' \
	'a new `backup.key_file`, with `backup.old_key_files`; `cryptsetup reencrypt`'
make_secret "$work/new.key"
echo "backup: {key_file: $work/new.key, old_key_files: $work/old.key}" >"$daemon_dir.yaml"
stop_daemon
start_daemon "$daemon_dir" -c "$daemon_dir.yaml"
expect_status 0 tally backup verify "$old_backup"
expect_status 0 tally backup download "$(tally backup create)" "$work/sealed"
end_separate
refused 1 key tally restore --from "$work/sealed" -D "$work/unused" --encryption-key-file "$work/old.key"
begin_restored --from "$work/sealed" --encryption-key-file "$work/new.key"
prints visible-text tally get plain
end_separate

equivalent 'sed -i "s/jwt_secret = .*/.../"; systemctl restart ferritedb' \
	'`tally rotate-secret`, without a restart'
expect_status 0 tally rotate-secret
tally set rotated 1
guide_expect rotated 1
await secret.rotated tally logs security

equivalent 'ferritedb admin list --role admin' '`tally key list --role admin`'
shows '\broot\b' tally key list --role admin
not grep -w app "$work/out"

equivalent 'ferritedb admin disable --email inactive@example.com' '`tally key disable`'
ping=https://${public[1]}/db/api/v1/ping
with_key "$API_KEY" expect_http 200 "$ping"
tally key disable "$API_KEY"
with_key "$API_KEY" expect_http 401 "$ping"
tally key enable "$API_KEY"
with_key "$API_KEY" expect_http 200 "$ping"

not_applicable 'ferritedb export collections --format json' \
	'there are no collections; `tally key list` shows access rules'

# --- Maintenance

equivalent 'grep -E "(VmRSS|VmSize)" /proc/PID/status' \
	'`tally debug memory` separates the heap from the mapped store'
expect_report '.resident_bytes > .anonymous_bytes and .anonymous_bytes > 0' debug memory

store_exceeds() { # KIB
	(($(du -sk "$work/node1/data/state" | cut -f1) > $1))
}

equivalent 'sqlite3 ferritedb.db "VACUUM; ANALYZE;"' \
	'`tally compact`, once the history has released the data'
for i in {1..12}; do head -c 900000 /dev/urandom | tally set "bulk/$i" -; done
wait_for store_exceeds 10000
for i in {1..12}; do tally delete "bulk/$i"; done
expect_status 0 tally history purge bulk --yes
expect_status 0 tally compact
guide_expect user:1 bob
not store_exceeds 5000

equivalent 'sqlite3 ferritedb.db "PRAGMA integrity_check;"' '`tally scrub`'
expect_report '.state == "done" and .records > 0' scrub

equivalent 'ferritedb --version' '`tallyd --version`'
shows '^tallyd [0-9]+\.[0-9]' tallyd --version

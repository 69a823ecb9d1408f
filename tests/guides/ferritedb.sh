#!/bin/bash
# SPDX-License-Identifier: Apache-2.0
# FerriteDB's operations guide.
# shellcheck disable=SC2016,SC2034,SC2154 # commands are run later
set -eu
# shellcheck source=tests/guides/begin
. "${top_srcdir:?}/tests/guides/begin"

guide_begin 'audit: {max_bytes: 64M}' "FerriteDB, operations guide"
node=https://${public[0]}
audit=$work/node0/data/audit/audit.log
status_with() { # KEY [NODE]
	curl -s -o /dev/null -w '%{http_code} ' -H "Authorization: Bearer $1" "https://${public[${2:-0}]}/db/api/v1/ping"
}

# --- configuration
printf 'max_conns: many\n' >"$work/bad.yaml"
equivalent 'ferritedb --config ferritedb.toml validate' '`tallyd --check-config`' 'bad.yaml:1: max_conns' \
	'tallyd -c "$work/tally.yaml" -D "$work/node0/data" --check-config && ! tallyd -c "$work/bad.yaml" --check-config'
equivalent 'jwt_secret = "${FERRITEDB_AUTH_JWT_SECRET}"' 'any YAML value may be `${NAME}`' 'max_conns: 77' \
	'echo "max_conns: \${MANY}" >"$work/env.yaml"; MANY=77 tallyd -D "$work/node0/data" -c "$work/env.yaml" --check-config'
equivalent 'export FERRITEDB_AUTH_JWT_SECRET=$(openssl rand -base64 64)' '`TALLY_INSTANCE_SECRET`' '^instance_secret .*env' \
	'TALLY_INSTANCE_SECRET=$(openssl rand -base64 64) with_settings "listen: {peer: \"127.0.0.1:$(free_ports 1)\"}" tally config'
missing 'worker_threads = 4' 'each thread has a fixed task; `tally debug threads` lists them'
missing '[storage.s3]' 'blobs are stored on the nodes; only backups and the archive go to S3'
not_applicable 'oauth2, image_transforms, full_text_search' 'these are application features'

# --- probes
verbatim '"ok"' 'curl -f "$node/api/health"'
verbatim '"ok"' 'curl -f "$node/healthz"'
verbatim '^200 503 200$' 'ready() { curl -s -o /dev/null -w "%{http_code}" "https://${public[1]}/api/readyz"; }
	echo $(ready) $(tally -s "${sockets[1]}" drain >/dev/null; ready) $(tally -s "${sockets[1]}" undrain >/dev/null; await 200 ready)'
equivalent 'scrape_configs: targets: [localhost:8090], metrics_path: /metrics' '`listen.metrics`; see contrib/prometheus' \
	'^tally_http_requests_total.* [1-9]' 'curl -sSf "http://${metrics[0]}/metrics"'
equivalent 'certbot renew --dry-run' 'SIGHUP loads a new certificate; alert on `tally_tls_certificate_expiry_timestamp_seconds`' '^90$' \
	'metric 0 tally_tls_certificate_expiry_timestamp_seconds | awk -v now="$(date +%s)" "{ print int((\$1 - now) / 86400 + 0.5) }"'

# --- logs, on a node that writes them as the guide expects
log=$work/ferritedb.log
address=127.0.0.1:$(free_ports 1)
echo "log: {format: json, output: $log, access: yes, slow_ms: 1}
listen: {public: \"$address\"}
public_role: readwrite" >"$work/logged.yaml"
start_daemon "$work/logged" -c "$work/logged.yaml"
logged=$TALLY_SOCKET
TALLY_SOCKET=${sockets[0]}
for _ in 1 2 3; do curl -sS -o /dev/null -H 'Authorization: Bearer none' "$address/db/api/v1/ping"; done
curl -sS -o /dev/null "$address/db/api/v1/get?key=../../etc/passwd"
wait_for eval 'head -c 1000000 /dev/urandom | tally -s "$logged" set large - && grep slow_query "$log"'
echo 'max_conns: many' >>"$work/logged.yaml"
kill -HUP "$daemon_pid"
wait_for grep ERROR "$log"
verbatim '^ *3 127.0.0.1$' 'grep "authentication_failed" "$log" | jq -r .ip_address | sort | uniq -c | sort -nr'
verbatim 'max_conns' 'cat "$log" | jq "select(.level == \"ERROR\")"'
verbatim '"path":"/db/api/v1/set"' 'grep "slow_query" "$log"'
verbatim '/db/api/v1/set' 'cat "$log" | jq "select(.duration_ms > 1)"'
verbatim '^ *3 /db/api/v1/ping$' 'grep "http_request" "$log" | jq -r .path | sort | uniq -c | sort -nr'
equivalent 'grep -E "(sql_injection|xss_attempt|path_traversal)" security.log' '`tally logs security`, or `logs/security`' \
	'127.0.0.1' 'tally -s "$logged" logs security | grep -E "(sql_injection|xss_attempt|path_traversal)"'
equivalent 'logrotate' 'SIGHUP reopens `log.output`' http_request \
	'mv "$log" "$log.1" && kill -HUP "$daemon_pid" && await http_request eval "tally -s $logged ping >/dev/null; cat $log"'
stop_daemon
verbatim 'api/create' 'await admin_action cat "$audit" | jq "select(.timestamp > \"2024-01-15T00:00:00Z\")"'
verbatim 'api/create' 'grep "user_id.*admin" "$audit"'
equivalent 'RUST_LOG=sqlx=debug,ferritedb=debug' '`tally log-level warning,raft=debug`, without a restart' \
	'^log.level .*raft=debug' 'tally -s "${sockets[2]}" log-level warning,raft=debug && tally -s "${sockets[2]}" config | tr A-Z a-z'

# --- backup and restore
tally set user:1 alice
equivalent 'sqlite3 ferritedb.db ".backup FILE"; gzip FILE' '`tally backup new`' '^daily$' \
	'tally backup new daily && backup_labels'
expire_by_age() {
	tally backup new old >/dev/null
	aged_at=$(($(date +%s) + 1))
	wait_for eval '(($(date +%s) > aged_at))'
	tally backup new recent >/dev/null
	backup_labels
}
equivalent 'find /var/backups -name "ferritedb_*.db.gz" -mtime +30 -delete' '`backup.max_age: 30d`' '^recent$' \
	'with_settings "backup: {max_age: 1s}" expire_by_age'
equivalent 'gunzip -c backup.db.gz > ferritedb.db; systemctl start ferritedb' '`tally restore`' '^alice$' \
	'restore_and_get user:1'
equivalent 'rsync -av --link-dest storage/ backup/' '`tally backup new --incremental`' '^bob$' \
	'tally set user:1 bob && tally --json backup new --incremental | jq -e .incremental && restore_and_get user:1'
equivalent 'test-backup-restore.sh' '`tally backup drill`' '^done$' 'tally --json backup drill | jq -r .state'
encrypted_backup() {
	local file
	tally set plain visible-text && tally backup download "$(tally backup new)" "$work/sealed" || return
	! grep -rq visible-text "$work/sealed" "$daemon_dir/data/backups" && tally backup verify latest
}
(umask 077 && openssl rand -hex 32 >"$work/backup.key")
partial 'SQLCipher: PRAGMA key' 'backups and the archive can be encrypted; the data directory needs dm-crypt' '^ok$' \
	'with_settings "backup: {compression: 0, key_file: $work/backup.key}" encrypted_backup'

# --- security
equivalent 'sed -i "s/jwt_secret = .*/.../"; systemctl restart ferritedb' '`tally rotate-secret`, without a restart' \
	'secret.rotated' 'tally rotate-secret >/dev/null && tally set rotated 1 && guide_expect rotated 1 &&
		await "secret.rotated" tally logs security'
equivalent 'ferritedb admin list --role admin' '`tally key list --role admin`' '^root$' \
	'tally key list --role admin | awk "NR > 1 { print \$NF }" | paste -s'
equivalent 'ferritedb admin disable --email inactive@example.com' '`tally key disable`' '^200 401 200 $' \
	'status_with "$API_KEY" 1 && tally key disable "$API_KEY" && status_with "$API_KEY" 1 &&
		tally key enable "$API_KEY" && status_with "$API_KEY" 1'
not_applicable 'ferritedb export collections --format json' 'there are no collections; `tally key list` shows access rules'

# --- maintenance
equivalent 'grep -E "(VmRSS|VmSize)" /proc/PID/status' '`tally debug memory` separates the heap from the mapped store' '^true$' \
	'tally --json debug memory | jq ".resident_bytes > .anonymous_bytes and .anonymous_bytes > 0"'
vacuum() {
	local before i
	for i in {1..12}; do head -c 900000 /dev/urandom | tally set "bulk/$i" -; done
	wait_for eval '(($(du -sk "$work/node1/data/state" | cut -f1) > 10000))'
	before=$(du -sk "$work/node1/data/state" | cut -f1)
	for i in {1..12}; do tally delete "bulk/$i"; done
	tally history purge bulk --yes >/dev/null 2>&1
	tally compact && guide_expect user:1 bob &&
		(($(du -sk "$work/node1/data/state" | cut -f1) < before / 2)) && echo shrunk
}
equivalent 'sqlite3 ferritedb.db "VACUUM; ANALYZE;"' '`tally compact`, once the history has released the data' '^shrunk$' vacuum
equivalent 'sqlite3 ferritedb.db "PRAGMA integrity_check;"' '`tally scrub`' '^true$' \
	'tally --json scrub | jq ".state == \"done\" and .records > 0"'
equivalent 'ferritedb --version' '`tallyd --version`' '^tallyd [0-9]+\.[0-9]' 'tallyd --version'

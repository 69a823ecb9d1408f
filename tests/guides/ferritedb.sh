#!/bin/bash
# SPDX-License-Identifier: Apache-2.0
# FerriteDB's operations guide.
# shellcheck disable=SC2016,SC2034,SC2154 # commands are run later
set -eu
# shellcheck source=tests/guides/begin
. "${top_srcdir:?}/tests/guides/begin"


guide_begin 'audit: {max_bytes: 64M}' "FerriteDB, operations guide"
node=https://${public[0]}
log=$work/node0/log

# --- configuration
equivalent 'ferritedb --config ferritedb.toml validate' '`tallyd --check-config`' 'max_conns: ' \
	'tallyd -c "$work/tally.yaml" -D "$work/node0/data" --check-config'
printf 'max_conns: many\n' >"$work/bad.yaml"
guide_run 'bad.yaml:1: max_conns' 'tallyd -c "$work/bad.yaml" --check-config || true'
equivalent 'jwt_secret = "${FERRITEDB_AUTH_JWT_SECRET}"' 'any YAML value may be `${NAME}`' 'max_conns: 77' \
	'echo "max_conns: \${MANY}" >"$work/env.yaml"; MANY=77 tallyd -D "$work/node0/data" -c "$work/env.yaml" --check-config'

# --- probes
verbatim ok 'curl -f "$node/api/health"'
verbatim ok 'curl -f "$node/api/readyz"'
verbatim ok 'curl -f "$node/healthz"'
equivalent 'scrape_configs: targets: [localhost:8090], metrics_path: /metrics' 'with an API key, or `public_role: readonly`' \
	'tally_http_requests_total' 'curl -sSf -H "Authorization: Bearer $API_KEY" "$node/metrics"'
not_applicable 'oauth2, image_transforms, full_text_search' 'these are application features'

# --- logs
for _ in 1 2 3; do curl -sS -o "$work/out" -H 'Authorization: Bearer none' "$node/db/api/v1/ping"; done
equivalent 'grep "authentication_failed" ferritedb.log | jq -r .ip_address | sort | uniq -c' \
	'the log field is `ip_address`' '3 127.0.0.1' \
	'grep authentication_failed "$log" | grep -o "ip_address=[^ ]*" | cut -d= -f2 | sort | uniq -c'
equivalent 'grep "admin_action" audit.log | jq "select(.timestamp > \"2024-01-15T00:00:00Z\")"' \
	'the fields are `event` and `time`' 'api/create' \
	'jq "select(.event == \"admin\" and .time > \"2024-01-15T00:00:00Z\")" "$work/node0/data/audit/audit.log"'
equivalent 'grep "user_id.*admin" audit.log' 'search by API key ID or `uid`' '"uid":' \
	'grep "\"event\":\"admin\"" "$work/node0/data/audit/audit.log"'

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
	'with_backup_settings "max_age: 1s" expire_by_age'
equivalent 'gunzip -c backup.db.gz > ferritedb.db; systemctl start ferritedb' '`tally restore`' '^alice$' \
	'restore_and_get user:1'
equivalent 'rsync -av --link-dest storage/ backup/' '`tally backup new --incremental`' '^true$' \
	'tally --json backup new --incremental | jq .incremental'

# --- security
equivalent 'sed -i "s/jwt_secret = .*/.../"; systemctl restart ferritedb' \
	'create a second API key, switch the clients, then revoke the first' '^tally_' \
	'(umask 077 && tally -u "https://${public[0]}" -k "$work/app" alias create)'
equivalent 'ferritedb admin list --role admin' '`tally key list`' admin 'tally key list | grep " admin "'
equivalent 'ferritedb admin disable --email inactive@example.com' '`tally key revoke`' '401$' \
	'tally key create leaver >"$work/leaver" && tally key revoke "$(cat "$work/leaver")" &&
		curl -s -w "%{http_code}" -H "Authorization: Bearer $(cat "$work/leaver")" "$node/db/api/v1/ping"'
not_applicable 'ferritedb export collections --format json' 'there are no collections; `tally key list` shows access rules'

# --- troubleshooting
not_applicable 'grep VmRSS /proc/PID/status' 'a feature of Linux'
equivalent 'export RUST_LOG=debug; ferritedb serve' '`tally config log.level`, without a restart' 'log.level .*warn' \
	'tally config log.level warn >/dev/null && tally config'
missing 'sqlite3 ferritedb.db "VACUUM; ANALYZE;"' 'free pages are reused, but the file never shrinks'
equivalent 'ferritedb --version' '`tallyd --version`' '^tallyd ' 'tallyd --version'

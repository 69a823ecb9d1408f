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
differs 'ferritedb --config ferritedb.toml validate' '`tallyd --check-config`, which names the line of a mistake' '' \
	'tallyd -c "$work/tally.yaml" --check-config'
printf 'max_conns: many\n' >"$work/bad.yaml"
guide_run 'bad.yaml:1: max_conns' 'tallyd -c "$work/bad.yaml" --check-config || true'
differs 'jwt_secret = "${FERRITEDB_AUTH_JWT_SECRET}"' 'the same in YAML: any value may be `${NAME}`' 'max_conns: 77' \
	'echo "max_conns: \${MANY}" >"$work/env.yaml"; MANY=77 tallyd -c "$work/env.yaml" --check-config'

# --- probes
works ok 'curl -f "$node/api/health"'
works ok 'curl -f "$node/api/readyz"'
works ok 'curl -f "$node/healthz"'
differs 'scrape_configs: targets: [localhost:8090], metrics_path: /metrics' 'with an API key, or `public_role: readonly`' \
	'tally_http_requests_total' 'curl -sSf -H "Authorization: Bearer $API_KEY" "$node/metrics"'
absent 'oauth2, image_transforms, full_text_search' 'this is a store: what serves people stands before it'

# --- logs
for _ in 1 2 3; do curl -sS -o "$work/out" -H 'Authorization: Bearer none' "$node/db/api/v1/ping"; done
differs 'grep "authentication_failed" ferritedb.log | jq -r .ip_address | sort | uniq -c' \
	'`Token validation failed`, and the address is `remote_addr`' '3 127.0.0.1' \
	'grep "Token validation failed" "$log" | grep -o "remote_addr=[^ ]*" | cut -d= -f2 | sort | uniq -c'
differs 'grep "admin_action" audit.log | jq "select(.timestamp > \"2024-01-15T00:00:00Z\")"' \
	'`event` is `admin`, the time `time`, and `tally audit verify` tells whether a line was changed' 'api/create' \
	'jq "select(.event == \"admin\" and .time > \"2024-01-15T00:00:00Z\")" "$work/node0/data/audit/audit.log"'
differs 'grep "user_id.*admin" audit.log' 'by the id of the API key, or `uid`' '"uid":' \
	'grep "\"event\":\"admin\"" "$work/node0/data/audit/audit.log"'

# --- backup and restore
guide_run '' 'tally set user:1 alice'
differs 'sqlite3 ferritedb.db ".backup FILE"; gzip FILE' 'one command, compressed and verified' '' \
	'tally backup new "ferritedb_$(date +%Y%m%d_%H%M%S)"'
differs 'find /var/backups -name "ferritedb_*.db.gz" -mtime +30 -delete' '`backup.keep`, or `tally backup delete`' '' \
	'tally backup new again && tally backup delete "$(tally --json backup list | jq -r ".backups[-1].id")"'
differs 'gunzip -c backup.db.gz > ferritedb.db; systemctl start ferritedb' '`tally restore` into an empty directory' alice \
	'tally restore --from "$(ls -d "$work"/node0/data/backups/2*/data | head -n 1)" --data-dir "$work/restored" >/dev/null &&
		(tallyd -D "$work/restored" -s "$work/rsock" >"$work/rlog" 2>&1 & echo $! >"$work/rpid"; exec >/dev/null 2>&1) &&
		tally -s "$work/rsock" --timeout 20 get user:1; kill "$(cat "$work/rpid")"'
absent 'rsync -av --link-dest storage/ backup/' 'blobs are part of every backup; `rsync` works on a mount, too'

# --- security
differs 'sed -i "s/jwt_secret = .*/.../"; systemctl restart ferritedb' \
	'nobody is logged out: a second API key for the time of the change, then the first one is revoked' '^tally_' \
	'(umask 077 && tally -u "https://${public[0]}" -k "$work/app" alias create)'
differs 'ferritedb admin list --role admin' '`tally key list`' admin 'tally key list | grep " admin "'
differs 'ferritedb admin disable --email inactive@example.com' '`tally key revoke`' '' \
	'tally key create leaver >"$work/leaver" && tally key revoke "$(cat "$work/leaver")"'
absent 'ferritedb export collections --format json' 'access is by prefix and role of an API key: `tally key list`'

# --- trouble
works VmRSS 'cat "/proc/${pid_of[0]}/status" | grep -E "(VmRSS|VmSize)"'
differs 'export RUST_LOG=debug; ferritedb serve' 'as it runs: `tally config log.level debug`' '' \
	'tally config log.level debug'
absent 'sqlite3 ferritedb.db "VACUUM; ANALYZE;"' 'pages that are free are used again; nothing has to be compacted'
differs 'ferritedb --version' '`tallyd --version`' '^tallyd ' 'tallyd --version'

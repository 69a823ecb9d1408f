#!/bin/bash
# SPDX-License-Identifier: Apache-2.0
# Web pages of other sites cannot use the API unless cors_origins lists them,
# and a listener that exposes API keys is reported.
set -eu
. "${top_srcdir:?}/tests/lib/sh/common.sh"
use_socket # each client has its own listener or API key
require curl

port=$(free_ports 1)
self=127.0.0.1:$port
cat >"$work/tally.yaml" <<END
public_role: readwrite
cors_origins: ['https://app.example:443', 'http://dev.example:3000']
END
start_daemon "$work/node" -c "$work/tally.yaml" --listen-public "$self"

# page STATUS ORIGIN ROUTE [OPTION...]: send a request as a browser would.
page() {
	local status
	status=$(curl -s -m 30 -o "$work/body" -D "$work/head" -w '%{http_code}' \
		-H "Origin: $2" "http://$self/db/api/v1/$3" "${@:4}")
	[ "$status" = "$1" ] || fail "status $status for ${*:2}: $(cat "$work/body")"
}
has_header() {
	tr -d '\r' <"$work/head" | grep -qixF "$1" || fail "no '$1' in $(cat "$work/head")"
}
post=(set -H 'Content-Type: text/plain' -d '{"key":"k","value":"1"}')
websocket=(watch -H 'Connection: Upgrade' -H 'Upgrade: websocket' -H 'Sec-WebSocket-Version: 13'
	-H 'Sec-WebSocket-Key: AAAAAAAAAAAAAAAAAAAAAA==')
preflight=(set -X OPTIONS -H 'Access-Control-Request-Method: POST')

for origin in http://other.example null "http://$self.evil.example" http://127.0.0.1 \
	"http://evil.example/$self" "ftp://$self" http://app.example https://app.example.evil.example \
	https://app.example:8443 http://dev.example; do
	page 403 "$origin" "${post[@]}"
	grep -q cors_origins "$work/body" || fail "the error does not name the setting"
	page 403 "$origin" 'get?key=k'
	page 403 "$origin" "${websocket[@]}"
	page 403 "$origin" "${preflight[@]}"
	page 403 "$origin" 'fs/write?path=k' -d 1
	! grep -qi '^access-control' "$work/head" || fail "CORS headers for $origin"
done
page 403 "http://$self" "${post[@]}" -H 'Origin: http://other.example'
page 403 http://other.example "${post[@]}" -H 'Sec-Fetch-Site: cross-site'
expect_status 1 tally get k

# The node's own pages, directly and through reverse proxies.
page 200 "http://$self" "${post[@]}"
page 200 https://db.example "${post[@]}" -H 'Host: db.example'
page 200 https://db.example "${post[@]}" -H 'Host: DB.example:443'
page 200 https://db.example:8443 "${post[@]}" -H 'X-Forwarded-Host: db.example:8443'
page 200 https://db.example "${post[@]}" -H 'Sec-Fetch-Site: same-origin'

page 204 https://app.example "${preflight[@]}"
has_header 'Access-Control-Allow-Origin: https://app.example'
has_header 'Access-Control-Allow-Headers: Authorization, *'
page 200 http://dev.example:3000 "${post[@]}"
has_header 'Access-Control-Allow-Origin: http://dev.example:3000'
page 404 https://app.example 'get?key=missing'
has_header 'Access-Control-Allow-Origin: https://app.example'

expect_status 0 tally config cors_origins '*'
page 200 http://other.example "${post[@]}"
! tally config cors_origins https://app.example/ 2>"$work/err" || fail "a path was accepted"
expect_err 'without a path'

warns() {
	tallyd --check-config -D "$work/unused" -s "$work/sock" "$@" 2>&1 | grep -q 'in clear text'
}
warns --listen-public 0.0.0.0:0 || fail "no warning for a wildcard address"
warns --listen-private '[::]:0' || fail "no warning for the private listener"
for address in 127.0.0.2:0 '[::1]:0' localhost:0; do
	! warns --listen-public "$address" || fail "a warning for $address"
done

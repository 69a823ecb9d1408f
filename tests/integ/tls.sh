#!/bin/bash
# SPDX-License-Identifier: Apache-2.0
# HTTPS with curl, tally and a mount: certificate renewal, address filtering and
# the private listener.
set -eu
# shellcheck source=tests/lib/sh/common.sh
. "${top_srcdir:?}/tests/lib/sh/common.sh"
require jq openssl

# certificate NAME SERIAL: create a self-signed $work/NAME.pem and .key.
certificate() {
	openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -days 2 \
		-subj /CN=tally -addext 'subjectAltName=DNS:localhost,IP:127.0.0.1' \
		-set_serial "$2" -keyout "$work/$1.key" -out "$work/$1.pem" 2>/dev/null
}
certificate old 7
certificate new 8
cp "$work/old.pem" "$work/cert.pem"
cp "$work/old.key" "$work/cert.key"

configure() { # ALLOW PROXIES
	cat >"$work/tally.yaml" <<-END
		listen:
		  public: 127.0.0.1:0
		  private: 127.0.0.1:0
		  allow: [$1]
		  proxies: [$2]
		tls:
		  cert: $work/cert.pem
		  key: $work/cert.key
	END
}
configure '' ''
start_daemon "$work/node" -c "$work/tally.yaml"
port() {
	sed -n "s/.*listening for HTTP $1=127.0.0.1:\([0-9]*\) tls=yes.*/\1/p" "$work/node/log"
}
public=https://localhost:$(port public)
private=https://localhost:$(port private)
key=$(tally key create --role admin all)
echo "$key" >"$work/apikey"

# expect_http STATUS CURL_ARGUMENT...
expect_http() {
	want=$1
	shift
	is=$(curl -sS --max-time 20 --cacert "$work/cert.pem" -H "Authorization: Bearer $key" \
		-D "$work/head" -o "$work/answer" -w '%{http_code}' "$@" 2>"$work/err") || :
	[ "$is" = "$want" ] || fail "$*: $is, not $want: $(cat "$work/answer" "$work/err")"
}

# --- Small, large and streamed bodies in both directions
expect_http 200 "$public/db/api/v1/set" -d '{"key":"a","value":"1"}'
expect_http 200 "$public/db/api/v1/get?key=a"
head -c 9000000 /dev/urandom >"$work/big"
expect_http 200 -T "$work/big" "$public/db/api/v1/blob/set?key=big"
expect_http 200 "$public/db/api/v1/blob/get?key=big"
cmp "$work/big" "$work/answer" || fail "a blob differs"
curl -sSN --cacert "$work/cert.pem" -H "Authorization: Bearer $key" \
	"$public/db/api/v1/watch?prefix=w&progress=100" >"$work/watch" &
watch=$!
wait_for grep -q progress "$work/watch"
tally set w1 x
wait_for grep -q '"key":"w1"' "$work/watch"
kill "$watch"
wait "$watch" || :

python3 -B "$top_srcdir/tests/integ/tls.py" "$(port public)" "$daemon_pid" ||
	fail "tls.py"

# --- Plain HTTP and untrusted certificates give clear errors
is=$(curl -sS "http${public#https}/db/api/v1/get?key=a")
[[ $is = *https://* ]] || fail "in clear: $is"
if curl -sS "$public/healthz" >"$work/out" 2>&1; then
	fail "a certificate that nobody knows is taken"
fi
export TALLY_KEY="$work/apikey"
remote() { # tally, from elsewhere
	env -u TALLY_SOCKET TALLY_URL="$public" TALLY_CA="$work/cert.pem" tally "$@"
}
[ "$(remote get a)" = 1 ] || fail "tally get"
remote blob get big | cmp - "$work/big" || fail "tally blob get"
remote blob put other "$work/big"
if remote --timeout 20 -u "https://[::1]:1,$public" get a >"$work/out"; then
	[ "$(cat "$work/out")" = 1 ] || fail "the second of two"
else
	fail "the first of two is not there"
fi
if env -u TALLY_SOCKET TALLY_URL="$public" TALLY_CA="$work/new.pem" \
	tally get a 2>"$work/err"; then
	fail "tally takes any certificate"
fi
grep -q 'certificate verification failed' "$work/err" || fail "said $(cat "$work/err")"

# --- Admin routes are served only on the private listener
expect_http 403 "$public/db/api/v1/admin/api/list"
grep -q listen.private "$work/answer" || fail "said $(cat "$work/answer")"
expect_http 200 "$private/db/api/v1/admin/api/list"

# --- Every request has an id, supplied by the client or generated
grep -qi '^x-request-id: [0-9a-f]\{16\}' "$work/head" || fail "no number"
expect_http 200 -H 'X-Request-Id: job-17' "$public/db/api/v1/get?key=a"
grep -qi '^x-request-id: job-17' "$work/head" || fail "another number"
expect_http 200 -H 'X-Request-Id: job 17' "$public/db/api/v1/get?key=a"
if grep -qi '^x-request-id: job' "$work/head"; then
	fail "a bad number"
fi

# --- Reload applies a renewed certificate and rejects an invalid one
serial() {
	openssl s_client -connect "${public#https://}" </dev/null 2>/dev/null |
		openssl x509 -noout -serial
}
[ "$(serial)" = serial=07 ] || fail "$(serial)"
cp "$work/new.pem" "$work/cert.pem"
expect_status 1 tally reload # its key is another one
expect_err cert.key
[ "$(serial)" = serial=07 ] || fail "after a broken one: $(serial)"
cp "$work/new.key" "$work/cert.key"
tally reload
[ "$(serial)" = serial=08 ] || fail "after the new one: $(serial)"

# --- An expiring certificate degrades the verdict
expect_alarm() { # TEXT
	tally --json status >"$work/status" || :
	jq -e --arg text "$1" '.verdict == "degraded" and any(.reasons[]; .message | contains($text))' \
		"$work/status" || fail "the status is $(cat "$work/status")"
	tally doctor | grep -q "^WARN .*$1" || fail "doctor does not report it"
}
expect_alarm 'certificate expires at'
tally config tls.expiry_warning 1d
wait_for sh -c '! tally --json status | grep -q "certificate expires"'

# --- Clients skip a node whose certificate has expired, or that has no TLS
good=$daemon_pid
unset TALLY_KEY
ports=$(free_ports 2)
openssl req -new -key "$work/old.key" -subj /CN=expired |
	openssl x509 -req -CA "$work/new.pem" -CAkey "$work/new.key" -days -1 \
		-extfile <(echo subjectAltName=IP:127.0.0.1) -out "$work/expired.pem"
TALLY_TLS_CERT=$work/expired.pem TALLY_TLS_KEY=$work/old.key \
	start_daemon "$work/expired" --listen-public "127.0.0.1:${ports% *}"
expired=https://127.0.0.1:${ports% *}
expect_alarm 'it expired at'
start_daemon "$work/plain" --listen-public "127.0.0.1:${ports#* }"
plain=https://127.0.0.1:${ports#* }
export TALLY_KEY=$work/apikey
expect_status 0 remote -u "$expired,$plain,$public" set a 2
expect_status 1 remote -u "$expired,$expired" get a
expect_err 'certificate has expired; renew'
blames_certificate() { # although another node is down
	remote -u "$expired,https://127.0.0.1:1" get a 2>&1 | grep 'certificate has expired'
}
wait_for blames_certificate
daemon_pid=$good
TALLY_SOCKET=$work/node/sock

# --- Address filtering
configure '192.0.2.0/24, "::1"' ''
tally reload
expect_http 000 "$public/db/api/v1/get?key=a"
wait_for grep -q 'connection refused: the address is not in listen.allow' "$work/node/log"
configure '127.0.0.0/8, 198.51.100.7' '127.0.0.1, 198.51.100.0/30'
tally reload
expect_http 200 "$public/db/api/v1/get?key=a"
expect_http 403 -H 'X-Forwarded-For: 203.0.113.5' "$public/db/api/v1/get?key=a"
expect_http 200 -H 'X-Forwarded-For: 203.0.113.5, 198.51.100.7, 198.51.100.1' \
	"$public/db/api/v1/get?key=a"
expect_http 403 -H 'X-Forwarded-For: 198.51.100.7' -H 'X-Forwarded-For: 203.0.113.5' \
	"$public/db/api/v1/get?key=a"
stop_daemon

for bad in "cert: $work/cert.pem" "{cert: $work/big, key: $work/cert.key}"; do
	printf 'tls:\n  %s\n' "$bad" | sed 's/^  {/  {/' >"$work/bad.yaml"
	[[ $bad != "{"* ]] || echo "tls: $bad" >"$work/bad.yaml"
	expect_status 2 tallyd -c "$work/bad.yaml" --check-config
	expect_err 'bad.yaml:[12]: tls'
done
echo "tls: {cert: $work/none, key: $work/none}" >"$work/bad.yaml"
expect_status 2 tallyd -c "$work/bad.yaml" --check-config
expect_err 'none: No such file'

#!/bin/bash
# SPDX-License-Identifier: Apache-2.0
# TLS on TCP, for curl, tally and a mount; certificates that are renewed; who may
# connect, and what is served on the private listener only.
set -eu
# shellcheck source=tests/integ/lib.sh
. "${top_srcdir:?}/tests/integ/lib.sh"
require openssl

# certificate NAME SERIAL: $work/NAME.pem and .key, signed by itself.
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

# answers STATUS CURL_ARGUMENT...
answers() {
	want=$1
	shift
	is=$(curl -sS --max-time 20 --cacert "$work/cert.pem" -H "Authorization: Bearer $key" \
		-D "$work/head" -o "$work/answer" -w '%{http_code}' "$@" 2>"$work/err") || :
	[ "$is" = "$want" ] || fail "$*: $is, not $want: $(cat "$work/answer" "$work/err")"
}

# --- both directions, large and small, and a stream
answers 200 "$public/db/api/v1/set" -d '{"key":"a","value":"1"}'
answers 200 "$public/db/api/v1/get?key=a"
head -c 9000000 /dev/urandom >"$work/big"
answers 200 -T "$work/big" "$public/db/api/v1/blob/set?key=big"
answers 200 "$public/db/api/v1/blob/get?key=big"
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

# --- who says http:// is told; who does not know the certificate says so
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

# --- the private listener has what the public one has not
answers 403 "$public/db/api/v1/admin/api/list"
grep -q listen.private "$work/answer" || fail "said $(cat "$work/answer")"
answers 200 "$private/db/api/v1/admin/api/list"

# --- every request has a number, its client's or ours
grep -qi '^x-request-id: [0-9a-f]\{16\}' "$work/head" || fail "no number"
answers 200 -H 'X-Request-Id: job-17' "$public/db/api/v1/get?key=a"
grep -qi '^x-request-id: job-17' "$work/head" || fail "another number"
answers 200 -H 'X-Request-Id: job 17' "$public/db/api/v1/get?key=a"
if grep -qi '^x-request-id: job' "$work/head"; then
	fail "a bad number"
fi

# --- a renewed certificate is used at once, a broken one is not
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

# --- addresses
configure '192.0.2.0/24, "::1"' ''
tally reload
answers 000 "$public/db/api/v1/get?key=a"
grep -q 'connection refused: the address is not in listen.allow' "$work/node/log" ||
	fail "the log does not tell"
configure '127.0.0.0/8, 198.51.100.7' '127.0.0.1, 198.51.100.0/30'
tally reload
answers 200 "$public/db/api/v1/get?key=a"
answers 403 -H 'X-Forwarded-For: 203.0.113.5' "$public/db/api/v1/get?key=a"
answers 200 -H 'X-Forwarded-For: 203.0.113.5, 198.51.100.7, 198.51.100.1' \
	"$public/db/api/v1/get?key=a"
answers 403 -H 'X-Forwarded-For: 198.51.100.7' -H 'X-Forwarded-For: 203.0.113.5' \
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

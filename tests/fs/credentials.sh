#!/bin/bash
# SPDX-License-Identifier: Apache-2.0
# A mount serves nothing once its API key has ended, and picks up a new key and
# a new CA without being mounted again.
set -eu
# shellcheck source=tests/lib/sh/mount.sh
. "${top_srcdir:?}/tests/lib/sh/mount.sh"
use_socket # each client has its own listener or API key
require openssl

cd "$work"
new_certificate() {
	openssl req -x509 -newkey ed25519 -nodes -days 90 -subj /CN=tally \
		-addext subjectAltName=IP:127.0.0.1 -keyout tls.key -out tls.pem 2>/dev/null
}
start_with_tls() {
	TALLY_TLS_CERT=$work/tls.pem TALLY_TLS_KEY=$work/tls.key \
		start_daemon "$work/node" --listen-public "127.0.0.1:$port"
}
is_denied() {
	"$@" 2>&1 | grep -q 'Permission denied'
}
is_watched() { # KEY
	tally set "$1" v && grep "$1" watch.out
}
read_open_file() { # DESCRIPTOR
	python3 -c 'import os, sys; os.pread(int(sys.argv[1]), 1, 0)' "$1"
}

port=$(free_ports 1)
new_certificate
cp tls.pem ca.pem
start_with_tls
tally key create first >app.key
tally set k v
echo v | tally blob put b
TALLY_SOCKET=https://127.0.0.1:$port start_mount m -o keyfile=app.key,ca=ca.pem

# --- Revocation
wait_for is_caching m
exec 7<m/keys/k 8<m/blobs/b
read_open_file 7
read_open_file 8
ls m/keys
tally key revoke "$(cat app.key)"
wait_for is_denied cat m/keys/k
wait_for is_denied cat m/blobs/b
wait_for is_denied ls m/keys
wait_for is_denied read_open_file 7
wait_for is_denied read_open_file 8
exec 7<&- 8<&-

# --- A new key, which must be of the same tenant
create_tenants other
tally -t other set k foreign
tally -t other key create foreign >app.key
wait_for is_denied cat m/keys/k
tally key create second >app.key
wait_for has_content m/keys/k v
wait_for is_caching m

# --- A new certificate authority, and a key file that is being replaced
TALLY_CA=ca.pem tally -u "https://127.0.0.1:$port" -k app.key watch w >watch.out 2>&1 &
watcher=$!
track "$watcher"
wait_for is_watched w1
stop_daemon
: >app.key
new_certificate
start_with_tls
wait_for is_denied cat m/keys/k
wait_for grep reconnecting watch.out
cp tls.pem ca.pem
wait_for has_content m/keys/k v
wait_for is_watched w2
kill "$watcher"
stop_mount

# --- A key in place of its file is not printed.
key=$(tally key create third)
for option in keyfile key; do
	expect_status 2 tallyfs -f -o "$option=$key" "$TALLY_SOCKET" m
	expect_err 'contains an API key'
	! grep -F "$key" out err || fail "the key was printed"
done

#!/bin/bash
# SPDX-License-Identifier: Apache-2.0
# Plant a marker in every secret setting, and wherever a secret may be given by
# mistake. Then search all outputs, logs and bundles for it.
set -eu
. "${top_srcdir:?}/tests/lib/sh/common.sh"
use_socket # startup and configuration
require curl jq openssl tar

cd "$work"
umask 077
marker=HIDDEN0123456789abcdefHIDDEN0123456789HIDDEN
fake_key=tally_${marker:0:43}

# try COMMAND...: collect the output of a command that may fail.
try() {
	"$@" >>seen 2>&1 </dev/null || :
}
expect_no_marker() {
	! grep -ra -e HIDDEN -e "${key:-HIDDEN}" "$@" || fail "a secret was printed"
}

# --- An API key or a password in any setting, and a secret in place of its file
check_config() { # SETTING VALUE
	local name=${1^^}
	try env TALLY_DATA_DIR="$work/unused" TALLY_SOCKET="$work/sock" \
		"TALLY_${name//./_}=$2" tallyd --check-config "${@:3}"
}
settings=$(tr -d '\n' <"$top_srcdir/src/base/conf_table.h" | grep -oE 'X\([A-Z0-9_]+, *"[^"]+"' | cut -d'"' -f2)
[[ $settings = *tls.key*blobs.key_file* ]] || fail "the settings were not found"
for setting in $settings; do
	check_config "$setting" "$fake_key"
	check_config "$setting" "https://user:$marker/$marker@host"
done
for setting in $settings; do
	[[ $setting =~ secret|key_file|passphrase ]] || continue
	check_config "$setting" "$marker"
	check_config "$setting" "/$marker/x" --listen-peer 127.0.0.1:0
done
for setting in backup.s3 archive.s3; do
	check_config "$setting" "s3://id:$marker@bucket"
done
TALLY_BLOBS_BACKEND=s3 TALLY_BLOBS_S3=s3://b check_config blobs.key_file "$marker"
echo 'a passphrase' >other
TALLY_BACKUP_PASSPHRASE_FILE=other check_config backup.old_key_files "other:$marker"
openssl req -x509 -newkey ed25519 -nodes -days 90 -subj /CN=x -keyout tls.key -out tls.pem 2>/dev/null
TALLY_TLS_CERT=tls.pem check_config tls.key "$marker"
for text in "instance_secret $marker" "instance_secret: [$marker" "instance_secret: {a: $marker}" \
	"$fake_key: 1" "s3: {endpoint: user:$marker@host}"; do
	echo "$text" >bad.yaml
	try env AWS_ACCESS_KEY_ID=id AWS_SECRET_ACCESS_KEY="$marker" TALLY_BACKUP_S3=s3://b \
		tallyd -D unused -c bad.yaml --check-config
done
try tallyd "--$fake_key"
try tallyd "$fake_key"
try tallyd "--instance-secret=$marker"
expect_no_marker seen

# --- A node that has every secret, and whose bucket is unreachable
echo "$marker" >secret-file
cat >tally.yaml <<END
instance_secret: $marker
listen: {peer: '127.0.0.1:0', public: '127.0.0.1:0'}
tls: {cert: $work/tls.pem, key: $work/tls.key}
log: {level: debug, access: yes}
audit: {reads: yes}
backup: {passphrase_file: $work/secret-file, old_key_files: $work/secret-file, s3: 's3://private-bucket/b'}
archive: {s3: 's3://private-bucket/a'}
blobs: {backend: s3, s3: 's3://private-bucket/c', key_file: $work/secret-file}
s3: {endpoint: 'http://user:$marker@127.0.0.1:1'}
END
AWS_ACCESS_KEY_ID=id AWS_SECRET_ACCESS_KEY=$marker AWS_SESSION_TOKEN=$marker AWS_MAX_ATTEMPTS=1 \
	start_daemon "$work/node" -c "$work/tally.yaml"
create_tenants shop
key=$(tally -t shop key create --role admin app)
echo "$key" >app.key
tally -k app.key set k v

expect_status 2 tally -k "$key" ping
expect_err 'in place of a file name'
cat err >>seen
try env TALLY_KEY="$key" tally --json ping
try tally -k "$marker" ping
expect_status 2 tally -k keys/missing.key ping
expect_err keys/missing.key
for address in "http://user:a $marker@host" "http://user:a\"$marker@host" "http:/user:$marker@host" \
	"http://host/?password=$marker" "user:$marker@host:1"; do
	try tally -s "$address" ping
done
try tally rotate-secret "$marker"
for command in "$key" "--$key" "-s $key ping" "-t $key ls" "get $key" "key show $key" "key disable $fake_key" \
	"-u https://user:$marker@127.0.0.1:1 ping" "-u https://user:$marker,x@127.0.0.1:1 ping" \
	"-u ftp://user:$marker@host ping" "config log.level $key" \
	"restore -D new --from s3://id:$marker@bucket" "restore -D new --from . --encryption-key-file $marker" \
	"restore -D new --from . --passphrase-file $marker"; do
	# shellcheck disable=SC2086 # a list of words
	try tally $command
done
try curl -s --unix-socket "$TALLY_SOCKET" "http://tally/db/api/v1/get?key=k&api_key=$key"
try curl -s --unix-socket "$TALLY_SOCKET" -H "Authorization: $fake_key" "http://tally/$key"
for command in config status doctor metrics cluster 'archive status' 'backup new' 'backup list' 'key list' \
	logs 'logs access' 'logs security' audit; do
	# shellcheck disable=SC2086
	try tally $command
	# shellcheck disable=SC2086
	try tally --json $command
done
tally support-bundle - 2>>seen | tar xzO >>seen
grep -qF 'http://***@127.0.0.1:1' seen || fail "the endpoint is missing"
expect_no_marker seen node/log node/data/audit
! grep -rF "$(sed -n 2p tls.key)" seen node/log || fail "the TLS key was printed"

# --- A tenant does not learn where the operator stores data.
: >seen
for command in 'get k --at 2020-01-01T00:00:00Z' 'get k --at latest' 'diff latest' 'revert k --at latest' \
	'--timeout 1 blob put b other' 'backup list' 'archive status' status config doctor metrics logs; do
	# shellcheck disable=SC2086
	try tally -k app.key $command
done
! grep -e private-bucket -e 127.0.0.1 seen || fail "a tenant saw a location"
grep -q 'cannot search the backups' seen || fail "no request reached the bucket: $(cat seen)"

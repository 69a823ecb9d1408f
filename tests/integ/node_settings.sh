#!/bin/sh
# SPDX-License-Identifier: Apache-2.0
# The commands that read a location themselves use the key and the S3 settings of
# the node on their host, and send its credentials to no other server.
set -eu
. "${top_srcdir:?}/tests/lib/sh/common.sh"
. "$top_srcdir/tests/lib/sh/minio.sh"
use_socket # backups and recovery
require jq
cd "$work"
umask 022
url=s3://tally/production

start_minio
endpoint=$AWS_ENDPOINT_URL other=http://localhost:$minio_port
mkdir -p etc/conf.d .aws
make_secret etc/backup.key
cat >etc/tally.yaml <<END
socket: $work/node/sock
backup: {s3: "$url", key_file: "$work/etc/backup.key"}
archive: {enabled: yes}
s3: {endpoint: "$endpoint"}
END
echo "s3: {credentials_file: $work/etc/credentials}" >etc/conf.d/s3.yaml
printf '[default]\naws_access_key_id=%s\naws_secret_access_key=%s\n' \
	"$AWS_ACCESS_KEY_ID" "$AWS_SECRET_ACCESS_KEY" >etc/credentials
start_configured stranger 'archive: {s3: s3://tally/other}' "s3: {endpoint: '$other'}"
tally backup download "$(tally backup create)" plain.tar
start_daemon "$work/node" -c etc/tally.yaml
tally set k value
tally backup download "$(tally backup create first)" first.tar
wait_for is_archived
unset AWS_ACCESS_KEY_ID AWS_SECRET_ACCESS_KEY AWS_ENDPOINT_URL AWS_REGION
export CONFIGURATION_DIRECTORY="$work/etc" HOME="$work" AWS_MAX_ATTEMPTS=1

# shellcheck disable=SC2086 # commands have several words
every_command_works() {
	for command in 'backup list --archive' 'backup verify --archive' 'archive cat' 'backup status'; do
		expect_status 0 tally "$@" $command
		expect_match revision
		expect_status 0 tally $command --from $url
	done
	tally backup list --from $url | grep ' complete .* first$'
	for source in $url first.tar; do
		expect_report '.label == "first"' backup show --from $source
		prints ok tally backup verify --from $source
		expect_status 0 tally restore --from $source --data-dir rehearsal --dry-run
	done
}

echo "with the daemon"
every_command_works
tally set k changed
tally restore --from $url/first --yes
prints value tally get k

echo "another server receives no credentials"
for name in AWS_ENDPOINT_URL AWS_ENDPOINT_URL_S3 TALLY_S3_ENDPOINT; do
	refused 1 'no S3 credentials' env "$name=$other" tally backup status $url
done
refused 1 'another S3 server' tally -s stranger/sock backup list --archive

echo "the caller's credentials and key take precedence"
refused 1 InvalidAccessKeyId env AWS_ACCESS_KEY_ID=mine AWS_SECRET_ACCESS_KEY=mine \
	tally backup list --archive
make_secret other.key
refused 1 key tally backup verify --archive --encryption-key-file other.key
refused 1 allow-plaintext tally backup verify --from plain.tar
prints ok tally backup verify --from plain.tar --allow-plaintext

echo "without the daemon"
stop_daemon
every_command_works --timeout 1
eval "$(tally backup status $url | sed -n 's/ DIR$/ restored/p')"
[ -d restored/state ] || fail "the printed command has restored nothing"
expect_status 3 tally -s absent --timeout 1 backup list --archive

echo "the node's profile is not combined with the caller's"
echo "backup: {key_file: $work/etc/backup.key, group: not-yet-created}" >etc/tally.yaml
echo "endpoint_url=$endpoint" >>etc/credentials
printf '[default]\nendpoint_url=http://127.0.0.1:1\n' >.aws/credentials
prints ok tally backup verify --from $url

echo "the service's user cannot make the caller run a program"
printf '[default]\nendpoint_url=%s\ncredential_process=touch ran\n' "$endpoint" >etc/credentials
refused 1 credential_process tally backup verify --from $url
[ ! -e ran ] || fail "the node's credential_process has run"

echo "defective settings do not prevent a restore"
mv etc/backup.key saved.key
refused 1 'etc/backup.key' tally backup verify --from first.tar
refused 1 allow-plaintext tally backup verify --from plain.tar
prints ok tally backup verify --from plain.tar --allow-plaintext
echo 'mistake: 1' >etc/tally.yaml
refused 0 "unknown field 'mistake'" tally restore --from first.tar -D again --encryption-key-file saved.key

#!/bin/sh
# SPDX-License-Identifier: Apache-2.0
# Run the object store's unit tests against a real S3 server, and through a proxy
# that adds the faults of other servers. Then try the policy that S3.md gives.
set -eu
. "${top_srcdir:?}/tests/lib/sh/common.sh"
. "$top_srcdir/tests/lib/sh/minio.sh"

assume_role() {
	curl -fsS --aws-sigv4 aws:amz:us-east-1:sts -u "$AWS_ACCESS_KEY_ID:$AWS_SECRET_ACCESS_KEY" \
		-d 'Action=AssumeRole&Version=2011-06-15' "$@" "$AWS_ENDPOINT_URL/"
}

limited() {
	sed -n "s|.*<$1>\(.*\)</$1>.*|\1|p" "$work/limited.xml"
}

export MINIO_DOMAIN=s3.test # for virtual hosts
start_minio
TEST_BUCKET=s3://tally "${top_builddir:?}/tests/unit/src/object/test_object_store"

s3_curl locked -X PUT -H 'x-amz-bucket-object-lock-enabled: true'
mkdir "$work/proxy"
assume_role -o "$work/proxy/sts.xml"
# MinIO does not know the actions of Amazon's KMS.
policy=$(doc_block bucket-policy | jq -c 'del(.Statement[-1])')
assume_role --data-urlencode "Policy=$policy" -o "$work/limited.xml"
s3_curl my-bucket -X PUT
start_s3_proxy
TEST_BUCKET=s3://locked TEST_PROXY=$work/proxy "$top_builddir/tests/unit/src/object/test_object_store"

AWS_ACCESS_KEY_ID=$(limited AccessKeyId) AWS_SECRET_ACCESS_KEY=$(limited SecretAccessKey)
AWS_SESSION_TOKEN=$(limited SessionToken)
export AWS_SESSION_TOKEN
use_socket # for backups
TALLY_BACKUP_S3=s3://my-bucket/production start_daemon "$work/a"
tally set k v
tally backup delete "$(tally backup create first)"
tally backup create second
stop_daemon
tally restore --from s3://my-bucket/production --data-dir "$work/restored"
if tally restore --from s3://locked --data-dir "$work/other" 2>"$work/error"; then
	fail "the policy allows another bucket"
fi
grep AccessDenied "$work/error"

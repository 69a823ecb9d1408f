#!/bin/sh
# SPDX-License-Identifier: Apache-2.0
# Run the object store's unit tests against a real S3 server, and through a proxy
# that adds the faults of other servers.
set -eu
. "${top_srcdir:?}/tests/lib/sh/common.sh"
. "$top_srcdir/tests/lib/sh/minio.sh"

start_minio
TEST_BUCKET=s3://tally "${top_builddir:?}/tests/unit/src/object/test_object_store"

s3_curl locked -X PUT -H 'x-amz-bucket-object-lock-enabled: true'
mkdir "$work/proxy"
curl -fsS --aws-sigv4 aws:amz:us-east-1:sts -u "$AWS_ACCESS_KEY_ID:$AWS_SECRET_ACCESS_KEY" \
	-d 'Action=AssumeRole&Version=2011-06-15' -o "$work/proxy/sts.xml" "$AWS_ENDPOINT_URL/"
start_s3_proxy
TEST_BUCKET=s3://locked TEST_PROXY=$work/proxy "$top_builddir/tests/unit/src/object/test_object_store"

#!/bin/sh
# SPDX-License-Identifier: Apache-2.0
# Run the object store's unit tests against a real S3 server.
set -eu
# shellcheck source=tests/integ/lib.sh
. "${top_srcdir:?}/tests/integ/lib.sh"
# shellcheck source=tests/integ/minio_lib.sh
. "$top_srcdir/tests/integ/minio_lib.sh"

start_minio
TEST_BUCKET=s3://tally "${top_builddir:?}/tests/unit/src/object/test_object_store"
s3_curl 'tally?uploads=' >"$work/uploads"
! grep '<UploadId>' "$work/uploads" || fail "a multipart upload was left over"

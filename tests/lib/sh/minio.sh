# SPDX-License-Identifier: Apache-2.0
# shellcheck shell=sh
# A MinIO server for S3 tests. Source this file after common.sh.
require minio curl

# s3_curl PATH [OPTION...]: send a signed request without a body.
s3_curl() {
	s3_path=$1
	shift
	curl -fsS -m 60 --aws-sigv4 aws:amz:us-east-1:s3 \
		-u "$AWS_ACCESS_KEY_ID:$AWS_SECRET_ACCESS_KEY" "$@" \
		"$AWS_ENDPOINT_URL/$s3_path"
}

minio_has_bucket() {
	s3_curl tally -I || s3_curl tally -X PUT
}

# Start or restart the server with the bucket "tally", and export the AWS_*
# variables that select it. Its process is $minio_pid. It listens on $minio_host,
# by default 127.0.0.1.
start_minio() {
	: "${minio_port:=$(free_ports 1)}" "${minio_host:=127.0.0.1}"
	unset AWS_ENDPOINT_URL_S3 AWS_SESSION_TOKEN AWS_PROFILE AWS_CONFIG_FILE AWS_SHARED_CREDENTIALS_FILE
	export AWS_ENDPOINT_URL="http://$minio_host:$minio_port" AWS_REGION=us-east-1 \
		AWS_ACCESS_KEY_ID=test-user AWS_SECRET_ACCESS_KEY=test/secret+key \
		no_proxy="127.0.0.1,$minio_host"
	mkdir -p "${work:?}/minio/data"
	HOME=$work/minio MINIO_UPDATE=off MINIO_BROWSER=off \
		MINIO_ROOT_USER=$AWS_ACCESS_KEY_ID MINIO_ROOT_PASSWORD=$AWS_SECRET_ACCESS_KEY \
		minio server --address "$minio_host:$minio_port" "$work/minio/data" \
		>>"$work/minio/log" 2>&1 &
	minio_pid=$!
	track "$minio_pid"
	wait_for minio_has_bucket
}

kill_minio() {
	end_process KILL "$minio_pid"
}

# The daemons that start from now on store their blobs in the bucket.
use_s3_for_blobs() {
	export TALLY_BLOBS_BACKEND=s3 TALLY_BLOBS_S3=s3://tally/blobs
}

# Put tests/lib/s3_proxy.py in front of the server, and select it instead.
# Write to $work/proxy/fault to make it misbehave.
start_s3_proxy() {
	proxy_port=$(free_ports 1)
	mkdir -p "$work/proxy"
	python3 "${top_srcdir:?}/tests/lib/s3_proxy.py" "$proxy_port" "$minio_port" "$work/proxy" \
		>>"$work/proxy/log" 2>&1 &
	track $!
	export AWS_ENDPOINT_URL="http://127.0.0.1:$proxy_port"
	wait_for s3_curl tally -I
}

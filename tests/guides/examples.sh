#!/bin/bash
# SPDX-License-Identifier: Apache-2.0
# Run the blocks of the how-to guides that need only one node and its mount, and
# check that they print what the guides show.
set -eu
. "${top_srcdir:?}/tests/lib/sh/mount.sh"
. "$top_srcdir/tests/guides/runbook"
use_socket # the guides choose their own connections
require jq

# What to replace in the blocks: the paths of the packages, and a time before the
# changes that a test makes.
declare -A local_form=([/srv/tally]=$work/mnt)

# on DIRECTORY COMMAND...: "mnt" is the mount, and "." the test's own directory.
on() {
	local words=("${@:2}") text
	for text in "${!local_form[@]}"; do
		words=("${words[@]//"$text"/${local_form[$text]}}")
	done
	env -C "$work/$1" "${words[@]}"
}

setup() {
	run_locally
	umask 022
}

# begin [LINE...]: start a node with these settings, and mount it.
begin() {
	start_configured db1 'name: db1' "$@"
	start_mount mnt
	mkdir mnt/keys/app
	echo hello >mnt/keys/app/greeting
	echo db1.example.org >mnt/keys/app/host
	echo 5432 >mnt/keys/app/port
	(umask 077 && tally key create deploy >deploy.key)
	local_form[10m-ago]=$(date -u +%FT%T.%NZ)
}

archive_a_write() {
	local revision
	revision=$(tally --json set last write | jq -e .revision)
	wait_for reports . ".archived_revision >= $revision" archive status
}

test_history() {
	begin
	tally set app/port - <<<6432
	tally -k deploy.key delete app/greeting
	runbook mnt find-changes
	runbook mnt mistake
	expect_value mnt/keys/app/host db1.example.org
	warning_status=1 runbook mnt read-past
	warning_status=1 runbook mnt read-at
	warning_status=1 runbook mnt diff
	warning_status=2 runbook mnt revert-preview
	echo later >mnt/keys/app/greeting
	warning_status=1 runbook mnt conflict
	expect_value mnt/keys/app/greeting later
	runbook mnt history-status
	runbook mnt history-limits

	echo hunter2 >mnt/keys/app/password
	grep -rq hunter2 db1/data
	runbook mnt purge
	not grep -r hunter2 db1/data/state

	mkdir mnt/blobs/builds
	echo large >mnt/blobs/builds/1
	runbook . free-space
}

test_backups() {
	begin 'archive: {enabled: yes}'
	tally key create ops --role admin >/dev/null
	runbook . backup-mount
	runbook . rehearse
	[ ! -e rehearsal ] || fail "the dry run has created its directory"
	echo wrong >mnt/keys/app/greeting
	runbook . read-backup
	expect_value mnt/keys/app/greeting hello
	archive_a_write
	runbook . archive-status
	runbook . restorable
}

test_monitoring() {
	begin
	runbook . read-metrics
	tally scrub
	wait_for grep 'scrub finished' mnt/logs/server
	runbook . read-logs
	runbook . bundle
	warning_status=1 runbook . verdict # the machine's disk may be nearly full
	runbook . bench
}

test_migration() {
	begin
	mkdir -p myapp/conf.d
	echo 'workers = 4' | tee myapp/app.conf >myapp/conf.d/db.conf
	runbook . copy-in
	runbook . import
	mkdir exported
	tar -C exported -xf config.tar.gz
	diff -r myapp exported
	create_tenants staging
	runbook . dump
	prints 5432 tally -t staging get app/port
}

test_bucket() {
	. "$top_srcdir/tests/lib/sh/minio.sh"
	start_minio
	s3_curl my-bucket -X PUT
	begin
	echo large >mnt/blobs/release
	stop_daemon
	make_secret backup.key
	start_configured db1 "backup: {s3: s3://my-bucket/production, key_file: $work/backup.key}" \
		'archive: {enabled: yes}' 'blobs: {backend: s3, s3: s3://my-bucket/blobs}'
	wait_for grep 'in the bucket' mnt/logs/server
	runbook . bucket-blobs
	wait_for archived .
	runbook . bucket-check
	archive_a_write
	stop_daemon

	printf '[default]\naws_access_key_id=%s\naws_secret_access_key=%s\nendpoint_url=%s\n' \
		"$AWS_ACCESS_KEY_ID" "$AWS_SECRET_ACCESS_KEY" "$AWS_ENDPOINT_URL" >credentials
	mkdir conf.d
	echo "s3: {credentials_file: $work/credentials}" >conf.d/s3.yaml
	unset AWS_ACCESS_KEY_ID AWS_SECRET_ACCESS_KEY AWS_ENDPOINT_URL AWS_REGION
	mkdir restored
	cp db1.yaml tally.yaml
	local_form+=([/var/lib/tally]=$work/restored/data)
	runbook . bucket-restore CONFIGURATION_DIRECTORY="$work"
	start_daemon "$work/restored"
	prints write tally get last
}

test_fleet() {
	local host check
	require_root # for the namespace of --check
	PATH=$PATH:/usr/sbin
	require nginx
	start_daemon "$work/db1"
	mkdir site web1 web2
	printf '%s\n' 'worker_processes 2;' 'events {}' >site/nginx.conf
	sed s/2/auto/ site/nginx.conf >web1/nginx.conf
	tally apply site web --yes
	sed -i s/2/4/ site/nginx.conf
	warning_status=2 runbook . apply-preview
	runbook . apply

	check="nginx -t -e stderr -g \"pid $work/nginx.pid;\" -c"
	local_form+=([/etc/nginx]=$work/web1 ['nginx -t']="$check $work/web1/nginx.conf")
	runbook . mirror-preview
	runbook . mirror-once
	cmp site/nginx.conf web1/nginx.conf

	for host in web1 web2; do
		tally mirror web $host --rollout 1 --check "$check $work/$host/nginx.conf" &
		track $!
	done
	wait_for eval 'tally rollout web | grep -c " current " | grep -x 2'
	runbook . rollout
	sed -i s/processes/proceses/ site/nginx.conf
	tally apply site web --yes
	wait_for eval 'tally rollout web | grep -cE " (failed|waiting) |, halted$" | grep -x 3'
	warning_status=1 runbook . rollout-halted
	runbook . rollout-revert
}

run_tests "$@"

#!/bin/sh
# SPDX-License-Identifier: Apache-2.0
# A leader is paused while it deletes garbage from the bucket, and resumes after
# it has been deposed and the same chunks have been stored again.
set -eu
. "${top_srcdir:?}/tests/lib/sh/common.sh"
. "$top_srcdir/tests/lib/sh/cluster.sh"
. "$top_srcdir/tests/lib/sh/minio.sh"
require jq

blobs=$(seq 16)
start_minio

# The delay makes a round of deletions long enough to interrupt.
proxy=127.0.0.1:$(free_ports 1)
PROXY_DELAY_MS=20 python3 "$top_srcdir/tests/lib/proxy.py" "$proxy" "127.0.0.1:$minio_port" &
track $!
wait_for curl -s "http://$proxy/"
export AWS_ENDPOINT_URL_S3="http://$proxy" TALLY_BLOBS_GRACE=2 TALLY_BLOBS_SCRUB=0
use_s3_for_blobs
start_cluster
wait_for on 1 history limits --bytes off --yes

list_copies() {
	s3_curl 'tally/?list-type=2' >"$work/listing" &&
		grep -o '/chunks/[^<]*' "$work/listing" | sort >"$work/copies"
}

# remaining OPERATOR COUNT: test how many copies in $work/garbage still exist.
remaining() {
	list_copies && test "$(comm -12 "$work/garbage" "$work/copies" | wc -l)" "$1" "$2"
}

has_one_copy_each() {
	list_copies && [ "$(wc -l <"$work/copies")" -eq 16 ]
}

store_all() {
	pids=
	for i in $blobs; do
		wait_for on "$1" blob put "$i" "$work/blob.$i" &
		pids="$pids $!"
	done
	for pid in $pids; do wait "$pid"; done
}

check_all() {
	rm -rf "$work"/n?/data/blobs/cache/??
	for i in $blobs; do
		on "$other" blob get "$i" "$work/copy"
		cmp "$work/blob.$i" "$work/copy"
	done
}

is_removed() {
	on 1 blob rm "$1" || [ $? -eq 1 ]
}

# Pause the leader after its first deletion, and store the same chunks again.
pause_collector() {
	wait_for has_one_copy_each
	cp "$work/copies" "$work/garbage"
	for i in $blobs; do wait_for is_removed "$i"; done
	wait_for find_leader 1 2 3
	other=$((leader % 3 + 1))
	paused=$(pid_of "$leader") deposed=$leader
	wait_closely remaining -lt 16
	pause_process "$paused"
	list_copies
	echo "paused node $leader; $(wc -l <"$work/copies") of 16 copies remain"
	wait_for find_leader "$other" $((other % 3 + 1))
	store_all "$other"
}

for i in $blobs; do head -c 1000 /dev/urandom >"$work/blob.$i"; done
store_all 1

# The old collector finishes its round, because its successor waits for it.
[ "${TEST_FULL:-}" != 1 ] || for _ in 1 2 3; do
	pause_collector
	kill -CONT "$paused"
	wait_for remaining -eq 0
	check_all
done

# After the paused member's removal, both collect at the same time.
pause_collector
wait_for on "$other" member remove "$(node_id "$deposed")"
kill -CONT "$paused"
wait_for remaining -eq 0
wait_for has_one_copy_each
check_all

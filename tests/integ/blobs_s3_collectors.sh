#!/bin/sh
# SPDX-License-Identifier: Apache-2.0
# A leader is paused while it deletes garbage from the bucket, and resumes after
# it has been deposed and the same chunks have been stored again.
set -eu
# shellcheck source=tests/lib/sh/common.sh
. "${top_srcdir:?}/tests/lib/sh/common.sh"
# shellcheck source=tests/lib/sh/blobs_s3.sh
. "$top_srcdir/tests/lib/sh/blobs_s3.sh"

blobs=$(seq 16)

# The delay makes a round of deletions long enough to interrupt.
proxy=127.0.0.1:$(free_ports 1)
PROXY_DELAY_MS=20 python3 "$top_srcdir/tests/lib/proxy.py" "$proxy" "127.0.0.1:$minio_port" &
daemon_pids="$daemon_pids $!"
wait_for curl -s "http://$proxy/"
export AWS_ENDPOINT_URL_S3="http://$proxy" TALLY_BLOBS_GRACE=2 TALLY_BLOBS_SCRUB=0
use_s3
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

find_leader() {
	for leader in 1 2 3; do
		[ "$(metric "$leader" tally_raft_is_leader)" != 1 ] || return 0
	done
	return 1
}

has_successor() {
	[ "$(metric "$other" tally_raft_is_leader)" = 1 ] ||
		[ "$(metric $((other % 3 + 1)) tally_raft_is_leader)" = 1 ]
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
	wait_for find_leader
	other=$((leader % 3 + 1))
	eval "paused=\$pid$leader"
	wait_for remaining -lt 16
	kill -STOP "${paused:?}"
	list_copies
	echo "paused node $leader; $(wc -l <"$work/copies") of 16 copies remain"
	wait_for has_successor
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
wait_for on "$other" member remove "$(jq -r .node_id "$work/n$leader/data/node.json")"
kill -CONT "$paused"
wait_for remaining -eq 0
wait_for has_one_copy_each
check_all

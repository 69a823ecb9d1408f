# SPDX-License-Identifier: Apache-2.0
# shellcheck shell=sh
# A cluster whose blobs are in MinIO. Source this file after common.sh.
# shellcheck source=tests/lib/sh/minio.sh
. "${top_srcdir:?}/tests/lib/sh/minio.sh"
require jq

make_secret
start_minio
peer_ports=$(free_ports 3)
export TALLY_RAFT_ELECTION_TIMEOUT_MS=1000 TALLY_RAFT_HEARTBEAT_MS=100

use_s3() {
	export TALLY_BLOBS_BACKEND=s3 TALLY_BLOBS_S3=s3://tally/blobs
}

# on N ARGUMENT...: run tally on node N.
on() {
	on_node=$1
	shift
	tally -s "${work:?}/n$on_node/sock" "$@"
}

# get N PATH: an HTTP request to node N.
get() {
	curl -sSf -m 60 --unix-socket "$work/n$1/sock" "http://tally/$2"
}

# metric N NAME
metric() {
	get "$1" metrics | awk -v name="$2" '$1 == name { print $2 }'
}

peer_address() {
	echo "127.0.0.1:$(echo "$peer_ports" | cut -d ' ' -f "$1")"
}

# start N: start that node, which joins node 1 if it is new.
start() {
	node=$1
	set -- --listen-peer "$(peer_address "$node")" --secret-file "$work/secret"
	[ "$node" = 1 ] || set -- "$@" --join "$(peer_address 1)"
	start_daemon "$work/n$node" "$@"
	eval "pid$node=\$daemon_pid"
}

crash() {
	eval "daemon_pid=\$pid$1"
	kill_daemon
}

has_three_voters() {
	get 1 cluster | jq -e '[.members[] |
		select(.role == "voter" and .status == "alive")] | length == 3'
}

start_cluster() {
	for n in 1 2 3; do start "$n"; done
	wait_for has_three_voters
}

#!/bin/bash
# SPDX-License-Identifier: Apache-2.0
# Rotate the cluster secret node by node while serving. Afterwards the old
# secret is rejected.
set -eu
. "${top_srcdir:?}/tests/lib/sh/common.sh"
. "$top_srcdir/tests/lib/sh/cluster.sh"
use_socket # membership and replication
require jq

export TALLY_RAFT_ELECTION_TIMEOUT_MS=500 TALLY_RAFT_HEARTBEAT_MS=50

start_with_own_secret() { # N [OPTION...]
	start_daemon "$work/n$1" --listen-peer "$(peer "$1")" --secret-file "$work/secret$1" "${@:2}"
	TALLY_SOCKET=$all_sockets
}

# restart_while_writing N
restart_while_writing() {
	stop_node "$1"
	expect_status 0 tally set "without$1" 1
	start_with_own_secret "$1"
	wait_for_three_voters
	expect_status 0 tally set "with$1" 1
}

for n in 1 2 3 4; do cp -p "$work/secret" "$work/secret$n"; done
start_with_own_secret 1
start_with_own_secret 2 --join "$(peer 1)"
start_with_own_secret 3 --join "$(peer 1)"
wait_until_formed

make_secret
for n in 1 2 3; do
	mv "$work/secret$n" "$work/secret$n.old"
	cp -p "$work/secret" "$work/secret$n"
	restart_while_writing "$n"
done
grep -q 'remove its file' "$work/n1/log" || fail "no warning about the old secret"
for n in 1 2 3; do
	rm "$work/secret$n.old"
	restart_while_writing "$n"
done

# A node with only the old secret cannot join.
spawn_daemon "$work/n4" --listen-peer "$(peer 4)" --secret-file "$work/secret4" --join "$(peer 1)"
logged 4 'same secret'

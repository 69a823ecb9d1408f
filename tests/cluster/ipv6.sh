#!/bin/sh
# SPDX-License-Identifier: Apache-2.0
# A node joins an IPv6 cluster with the default peer address. The default port
# is fixed, so the test runs in its own network namespace.
set -eu
if [ -z "${in_namespace-}" ]; then
	unshare -n true || {
		echo "cannot create a network namespace"
		exit 77
	}
	in_namespace=1 exec unshare -n "$0"
fi
. "${top_srcdir:?}/tests/lib/sh/common.sh"
use_socket # membership and replication
require ip jq
ip link set lo up
[ -n "$(ip -6 address show lo)" ] || {
	echo "IPv6 is disabled"
	exit 77
}

has_two_voters() {
	tally --json cluster | jq -e \
		'[.members[] | .role == "voter" and .status == "alive"] == [true, true]'
}

start_daemon "$work/a" --listen-peer '[::1]:9000'
start_daemon "$work/b" --join '[::1]:9000' --secret-file "$work/a/data/secret"
wait_for has_two_voters
tally set k v
expect_status 0 tally -s "$work/a/sock" get k
expect_out v

#!/bin/bash
# SPDX-License-Identifier: Apache-2.0
# contrib/dev/cluster starts, finds and stops a node for an ordinary user.
set -eu
. "${top_srcdir:?}/tests/guides/newcomer"
use_socket # startup and configuration

install -m 755 "$top_srcdir/contrib/dev/cluster" contrib/dev
FIRST_PORT=$(free_ports 1)
export FIRST_PORT
cluster() { as_user contrib/dev/cluster "$1" "$TMPDIR/cluster" 1; }

cluster start
pid=$(cat "$TMPDIR/cluster/n1/pid")
daemon_pids="$daemon_pids $pid"
cluster start | grep "already running as process $pid"
cluster status
cluster stop
[ ! -e "$TMPDIR/cluster/n1/sock" ] || fail "the node is still running"
expect_status 1 cluster status

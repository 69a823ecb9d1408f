#!/bin/sh
# SPDX-License-Identifier: Apache-2.0
# A log entry crosses the network once, even if that takes many heartbeats.
set -eu
. "${top_srcdir:?}/tests/lib/sh/netns.sh"
cluster_require
require tc

value_bytes=500000 writes=6
election_ms=5000

cluster_begin 2
cluster_start 1 2
ip netns exec "$net-1" tc qdisc add dev tally0 root tbf rate 16mbit burst 64kb latency 20ms ||
	skip "the kernel cannot shape traffic"

head -c $value_bytes /dev/urandom >"$work/value"
before=$(at 1 metric tally_link_bytes_sent_total)
on_timeout=30
for i in $(seq $writes); do
	on 1 set "large/$i" - <"$work/value"
done
converge 1 2
sent=$(($(at 1 metric tally_link_bytes_sent_total) - before))
echo "sent $sent bytes for $((writes * value_bytes)) bytes of values"
expect_equal $((sent / value_bytes)) $writes

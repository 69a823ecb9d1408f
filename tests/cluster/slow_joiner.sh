#!/bin/sh
# SPDX-License-Identifier: Apache-2.0
# A node on a slow network becomes a voter under continuous client load.
set -eu
. "${top_srcdir:?}/tests/lib/sh/netns.sh"
cluster_require

cluster_begin 2
net_launch 1
wait_for is_ready 1
net 1 2 20 0 3 0
TALLY_SOCKET=$(sock 1)
start_writers 1 64
launch_joining 2
wait_for are_healthy 1 2
net_heal
stop_writers
converge 1 2

#!/bin/bash
# SPDX-License-Identifier: Apache-2.0
# No acknowledged byte is lost, for every combination of interpreter, way of
# writing, namespace and fault. See matrix_faults.py.
set -eu
. "${top_srcdir:?}/tests/lib/sh/mount.sh"
require strace dash busybox perl jq
if ! strace -o /dev/null true; then
	echo "strace cannot trace processes here"
	exit 77
fi

export TALLY_MAX_VALUE_SIZE=32K TALLY_MAX_BLOB_SIZE=32K
start_cluster
TALLY_SOCKET=$work/n1/sock
start_mount mnt
run_python matrix_faults.py "$mnt" "$work" "$mount_pid" "${node_pid[2]}" "${node_pid[3]}"

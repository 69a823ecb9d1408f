#!/bin/sh
# SPDX-License-Identifier: Apache-2.0
# A fleet of mirrors, each with a real nginx, under faults; see mirror_fleet.py.
# With TEST_FULL=1 there are 20 mirrors and at least 1,000 faults.
set -eu
# Each host gets a small file system of its own, where that is permitted.
if [ -z "${FLEET_MOUNTS-}" ] && unshare -m true 2>/dev/null; then
	FLEET_MOUNTS=1 exec unshare -m bash "$0"
fi
. "${top_srcdir:?}/tests/lib/sh/common.sh"
PATH=$PATH:/usr/sbin
require curl nginx python3 strace
[ -z "${FLEET_MOUNTS-}" ] || detach_inherited_mounts
make_secret
size="3 3"
[ -z "${TEST_FULL-}" ] || size="20 1000"
# shellcheck disable=SC2046,SC2086 # lists of numbers
python3 "$top_srcdir/tests/integ/mirror_fleet.py" "$work" $size $(free_ports 3)

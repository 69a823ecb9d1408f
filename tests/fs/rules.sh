#!/bin/bash
# SPDX-License-Identifier: Apache-2.0
# Check the rules of rules.txt on a mount. With TEST_NATIVE=DIR, check them on
# the local file system of DIR instead.
set -eu
. "${top_srcdir:?}/tests/lib/sh/mount.sh"

check_rules() {
	python3 "$top_srcdir/tests/fs/rules.py" "$@" "$top_srcdir/tests/fs/rules.txt"
}

if [ -n "${TEST_NATIVE:-}" ]; then
	native=$(mktemp -d "$TEST_NATIVE/tally-rules-XXXXXX")
	check_rules --native "$native" || fail "rules failed in $TEST_NATIVE"
	rm -rf "$native"
	exit 0
fi
start_daemon "$work/node"
if [ "$(id -u)" -eq 0 ]; then
	start_mount mnt -o allow_other
else
	start_mount mnt
fi
check_rules "$mnt/keys" || fail "rules failed in keys/"
check_rules "$mnt/blobs" || fail "rules failed in blobs/"
stop_mount

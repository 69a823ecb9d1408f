#!/bin/bash
# SPDX-License-Identifier: Apache-2.0
# Open files whose name is removed, renamed or reused.
# shellcheck disable=SC2010,SC2012,SC2016 # ls is tested; sh -c has its own $1
set -eu
. "${top_srcdir:?}/tests/lib/sh/mount.sh"

start_daemon "$work/node"
start_mount one -o consistency=linearizable
a=$mnt/keys
start_mount two -o consistency=linearizable
b=$mnt/keys

run_python unlink_open.py "$a" "$b"

# Another descriptor reads what is written to an unlinked file.
exec 3>"$a/idiom"
exec 4<"$a/idiom"
rm "$a/idiom"
echo hi >&3
[ "$(cat <&4)" = hi ] || fail "descriptors of an unlinked file disagree"
exec 3>&- 4<&-
# Unlinking a reused name does not affect the writer of the old file.
exec 3>>"$a/log"
echo 1 >&3
mv "$b/log" "$b/log.1"
echo new >"$b/log"
python3 -c 'import os, sys; os.unlink(sys.argv[1])' "$a/log"
echo 2 >&3
exec 3>&-
wait_for has_value "$b/log.1" '1
2'
stop_mount

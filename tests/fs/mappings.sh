#!/bin/bash
# SPDX-License-Identifier: Apache-2.0
# Writable shared mappings are refused unless the mount has -o shared_mmap.
set -eu
. "${top_srcdir:?}/tests/lib/sh/mount.sh"

# map FILE ACCESS: print the start of a mapping, after changing it if possible.
map() {
	python3 - "$@" <<'END'
import mmap, sys
path, access = sys.argv[1:]
with open(path, "r+b" if access == "WRITE" else "rb") as f:
    with mmap.mmap(f.fileno(), 0, access=getattr(mmap, "ACCESS_" + access)) as m:
        if access != "READ":
            m[:3] = b"new"
        print(m[:3].decode())
END
}

start_daemon "$work/node"
start_mount default
for space in keys cache blobs; do
	echo old >"$mnt/$space/file"
	expect_errno ENODEV map "$mnt/$space/file" WRITE
	expect_status 0 map "$mnt/$space/file" COPY
	expect_value "$mnt/$space/file" old
done
expect_status 0 map "$mnt/blobs/file" READ
expect_out old
expect_status 1 python3 -c 'import sqlite3, sys
sqlite3.connect(sys.argv[1]).executescript("pragma journal_mode=wal; create table t(n)")' "$mnt/keys/db"
stop_mount
[ -n "$CAN_MAP" ] || exit 0

start_mount ro -o ro
expect_errno EROFS touch "$mnt/keys/file"
expect_status 0 map "$mnt/keys/file" READ
expect_out old
stop_mount

start_mount shared -o shared_mmap
for space in keys cache blobs; do
	expect_status 0 map "$mnt/$space/file" WRITE
	expect_value "$mnt/$space/file" new
done
stop_mount

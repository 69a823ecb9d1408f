#!/bin/bash
# SPDX-License-Identifier: Apache-2.0
# Random operations on the content of one file, and memory mappings.
set -eu
. "${top_srcdir:?}/tests/lib/sh/mount.sh"

start_daemon "$work/node"
start_mount mnt -o shared_mmap
run_python fsx.py "$mnt/keys/file"
TEST_STEPS=${TEST_STEPS:-400} run_python fsx.py "$mnt/blobs/file"
if [ -z "$CAN_MAP" ]; then
	stop_mount
	exit 0
fi

cat >"$work/map.py" <<'END'
import mmap, os, sys
a = sys.argv[1]

def put(p, body):
    with open(p, "wb") as f:
        f.write(body)

def get(p):
    with open(p, "rb") as f:
        return f.read()

# Changes to a mapping reach the file when it is synced.
put(a, b"a" * 10000)
fd = os.open(a, os.O_RDWR)
m = mmap.mmap(fd, 10000)
m[5000:5003] = b"xyz"
m.flush()
assert get(a)[4999:5004] == b"axyza"
# Writes reach the mapping.
os.pwrite(fd, b"123", 0)
assert m[:4] == b"123a"
m[10:13] = b"new"
assert os.pread(fd, 14, 0) == b"123aaaaaaanewa"
# The mapping can outlive the descriptor.
os.close(fd)
m[20:23] = b"end"
m.close()
assert get(a)[9:25] == b"anewaaaaaaaendaa", get(a)[:25]

# O_APPEND does not affect the writeback of a mapping.
fd = os.open(a, os.O_RDWR | os.O_APPEND)
m = mmap.mmap(fd, 10000)
m[0:3] = b"top"
m.close()
os.close(fd)
assert get(a)[:4] == b"topa" and os.stat(a).st_size == 10000

# Read-only and private mappings.
fd = os.open(a, os.O_RDONLY)
m = mmap.mmap(fd, 0, mmap.MAP_SHARED, mmap.PROT_READ)
assert m[:] == get(a)
p = mmap.mmap(fd, 0, mmap.MAP_PRIVATE, mmap.PROT_READ | mmap.PROT_WRITE)
p[0:3] = b"own"
assert m[:] == get(a) and p[:4] == b"owna"
END
for space in keys blobs; do
	python3 "$work/map.py" "$mnt/$space/map" || fail "mappings in $space"
done
stop_mount

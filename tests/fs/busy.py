# SPDX-License-Identifier: Apache-2.0
# busy.py FILE ROUNDS: overwrite a blob while other processes read and map it.
# Every open succeeds, no read returns bytes that a completed write has replaced,
# and the last version remains. As on a disk, a read that overlaps a write can
# return parts of both versions.
import mmap
import os
import signal
import sys

path, rounds = sys.argv[1], int(sys.argv[2])
SIZE = 100000
written = mmap.mmap(-1, 1)  # the last complete version, shared with the readers
assert rounds < 128


def put(i, flags=os.O_TRUNC):
    fd = os.open(path, os.O_WRONLY | os.O_CREAT | flags, 0o644)
    try:
        os.write(fd, bytes([i]) * SIZE)
        written[0] = i
    finally:
        os.close(fd)


def check(data, what):
    if len(data) != SIZE or data.count(data[0]) != SIZE:
        raise SystemExit(f"{what}: {len(data)} bytes of several versions")


def read(maps, truncates):
    while True:
        fd = os.open(path, os.O_RDONLY)
        if maps:  # a mapping may mix versions
            with mmap.mmap(fd, 0, prot=mmap.PROT_READ) as m:
                m[::4096]
        else:
            oldest = written[0]
            data = os.pread(fd, SIZE + 1, 0)
            if not truncates and (len(data) != SIZE or min(data) < oldest):
                raise SystemExit(f"{len(data)} bytes from {min(data)} after {oldest}")
            # A concurrent truncation can zero the pages that are being read.
            if truncates and any(0 < version < oldest for version in set(data)):
                raise SystemExit(f"versions {set(data)} after {oldest}")
        os.close(fd)


def change(flags, maps):
    readers = []
    for n in range(4):
        pid = os.fork()
        if pid == 0:
            read(maps and n == 0 and os.environ["CAN_MAP"], flags & os.O_TRUNC)
        readers.append(pid)
    try:
        for _ in range(rounds):
            put(written[0] + 1, flags)
    finally:
        for pid in readers:
            os.kill(pid, signal.SIGTERM)
        ends = [os.waitpid(pid, 0)[1] for pid in readers]
    if ends != [signal.SIGTERM] * len(ends):
        sys.exit(f"readers exited with {ends}")


put(0)
change(os.O_TRUNC, False)  # mapping a truncated file raises SIGBUS
change(0, True)
with open(path, "rb") as f:
    last = f.read()
    check(last, "at the end")
    if last[0] != 2 * rounds:
        sys.exit(f"at the end it is version {last[0]}")

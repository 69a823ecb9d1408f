# SPDX-License-Identifier: Apache-2.0
# busy.py FILE ROUNDS: overwrite a blob while other processes read and map it.
# Every open succeeds, no read mixes two writes, and the last version remains.
import mmap
import os
import signal
import sys

path, rounds = sys.argv[1], int(sys.argv[2])
SIZE = 100000


def put(i, flags=os.O_TRUNC):
    fd = os.open(path, os.O_WRONLY | os.O_CREAT | flags, 0o644)
    try:
        os.write(fd, bytes([i % 256]) * SIZE)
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
            data = os.pread(fd, SIZE + 1, 0)
            if data or not truncates:  # as on a disk, it is empty after O_TRUNC
                check(data, "a reader")
        os.close(fd)


def change(flags, maps):
    readers = []
    for n in range(4):
        pid = os.fork()
        if pid == 0:
            read(maps and n == 0 and os.environ["CAN_MAP"], flags & os.O_TRUNC)
        readers.append(pid)
    try:
        for i in range(rounds):
            put(i, flags)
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
    if last[0] != (rounds - 1) % 256:
        sys.exit(f"at the end it is version {last[0]}")

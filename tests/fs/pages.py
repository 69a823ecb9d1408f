# SPDX-License-Identifier: Apache-2.0
"""pages.py MOUNT OTHER: readers on MOUNT while either mount changes a blob."""
import os
import sys
import time

from helpers import CREATE, equal, join, opened, put, run_tests, spawn

mount, other = sys.argv[1:]
LINE = b"appended\n"
SECONDS = 3


def write(path, data, flags):
    with opened(path, flags) as fd:
        equal(os.write(fd, data), len(data))


def test_readers_see_no_padding(writer):
    name = f"blobs/padded.{os.path.basename(writer)}"
    put(f"{writer}/{name}", LINE)
    until = time.monotonic() + SECONDS

    def read_all():
        while time.monotonic() < until:
            with opened(f"{mount}/{name}", os.O_RDONLY) as fd:
                for _ in range(20):
                    equal(os.pread(fd, 1 << 20, 0).count(0), 0)

    readers = [spawn(read_all) for _ in range(3)]
    while time.monotonic() < until:
        write(f"{writer}/{name}", LINE * 300, CREATE)
        for _ in range(10):
            write(f"{writer}/{name}", LINE, os.O_WRONLY | os.O_APPEND)
    join(*readers)


run_tests(globals(), mount, other)

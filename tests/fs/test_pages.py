# SPDX-License-Identifier: Apache-2.0
"""Readers of a blob do not see the padding of the kernel's pages, and the mount can crash or
exit while dropping those pages waits for a read."""
import fcntl
import os
import time

import pytest

from tallytest import run, wait_for
from tallytest.files import (APPEND, assert_same, fork, get, join, opened, outcome, put,
                             thread_states)
from tallytest.mount import CHUNK, Mount, start_proxy

LINE = b"appended\n"


# This depends on timing; the other tests show that a write waits for the drop.
@pytest.mark.full
@pytest.mark.parametrize("is_remote", [False, True], ids=["local", "remote"])
def test_readers_see_no_padding(here, there, is_remote):
    def read_all():
        while time.monotonic() < until:
            with opened(f"{here}/{name}", os.O_RDONLY) as fd:
                for _ in range(20):
                    assert os.pread(fd, 1 << 20, 0).count(0) == 0

    writer = there if is_remote else here
    name = f"blobs/padded.{writer.name}"
    put(f"{writer}/{name}", LINE)
    until = time.monotonic() + 3
    readers = [fork(read_all) for _ in range(3)]
    while time.monotonic() < until:
        put(f"{writer}/{name}", LINE * 300)
        for _ in range(10):
            put(f"{writer}/{name}", LINE, APPEND)
    join(*readers)


@pytest.mark.parametrize("is_replaced", [False, True])
def test_a_reader_sees_a_change_that_keeps_size_and_mtime(here, there, is_replaced):
    name = f"blobs/inplace.{is_replaced}"
    put(f"{there}/{name}", b"one")
    with opened(f"{here}/{name}", os.O_RDONLY) as fd:
        if is_replaced:
            put(f"{there}/{name}", b"one")
        fcntl.flock(fd, fcntl.LOCK_SH)
        assert os.pread(fd, 9, 0) == b"one"
        mtime = os.fstat(fd).st_mtime_ns
        put(f"{there}/{name}", b"two", os.O_WRONLY)
        os.utime(f"{there}/{name}", ns=(mtime, mtime))
        wait_for(lambda: os.pread(fd, 9, 0) == b"two", "the new content")


class Drop:
    """A mount that waits in the kernel to drop a blob's pages. The proxy delays a read
    of the blob, which keeps them locked, and another process then makes `call`."""

    def __init__(self, sandbox, there, call):
        def caller():
            fd = os.open(self.path, APPEND)  # later, this would wait for the read too
            self.hold.touch()
            wait_for(self.hold.read_text, "the read")
            os.utime(f"{there}/blobs/large")  # a lock retains the pages of an unchanged file
            call(fd)

        self.content = os.urandom(CHUNK)  # a whole chunk, so that an append reads nothing
        put(f"{there}/blobs/large", self.content)
        self.hold = sandbox.dir / "hold"
        proxy = start_proxy(sandbox, there.node, PROXY_HOLD=self.hold,
                            PROXY_HOLD_TEXT="GET /db/api/v1/blob/chunk?")
        self.mount = Mount(sandbox, there.node, "mount", url=proxy).start()
        self.path = f"{self.mount}/blobs/large"
        self.users = [fork(outcome, caller)]
        wait_for(self.hold.exists)
        self.users.append(fork(outcome, get, self.path))
        wait_for(self.hold.read_text, "the read")
        self.pids = run("pgrep", "-f", f"^tallyfs .* {self.mount}$").out.split()
        wait_for(lambda: "D" in thread_states(*self.pids), "the drop")

    def end(self):
        self.hold.unlink()
        join(*self.users)


@pytest.fixture(params=["lock", "append"])
def drop(request, sandbox, there):
    return Drop(sandbox, there, {"lock": lambda fd: fcntl.flock(fd, fcntl.LOCK_EX),
                                 "append": lambda fd: os.write(fd, b"more")}[request.param])


def test_worker_can_crash_while_a_drop_waits(drop):
    drop.mount.crash_worker()
    drop.end()
    assert_same(get(drop.path)[:CHUNK], drop.content)


def test_mount_can_exit_while_a_drop_waits(drop):
    drop.mount.process.terminate()
    drop.mount.wait()
    wait_for(lambda: thread_states(*drop.pids) <= {"Z"}, "all processes to exit")
    drop.end()

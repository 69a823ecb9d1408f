# SPDX-License-Identifier: Apache-2.0
"""A mount whose lease has expired gets back the locks that were not granted to another
client meanwhile, and only those."""
import contextlib
import errno
import fcntl
import os

import pytest

from tallytest import wait_for
from tallytest.files import fails, opened, put
from tallytest.mount import Mount

EX, SH, NB = fcntl.LOCK_EX, fcntl.LOCK_SH, fcntl.LOCK_NB


@pytest.fixture
def here(sandbox, shared_node):
    """Its lease must not expire a second time if the machine stalls."""
    return Mount(sandbox, shared_node, "here", "lease=6").start()


@contextlib.contextmanager
def expired(mount):
    with mount.paused():
        wait_for(lambda: not mount.node.api.get("locks")["locks"], "the expiry")
        yield


def hold(path, lock, *args):
    fd = os.open(path, os.O_RDWR | os.O_CREAT)
    lock(fd, *args)
    return fd


def take(path, lock, how, *args):
    with opened(path, os.O_RDWR) as fd:
        lock(fd, how | NB, *args)
        lock(fd, fcntl.LOCK_UN, *args)


def test_locks_without_a_conflict_are_reclaimed(here, there):
    whole = hold(f"{here}/keys/whole", fcntl.flock, EX)
    hold(f"{here}/blobs/shared", fcntl.flock, SH)
    ranges = hold(f"{here}/keys/ranges", fcntl.lockf, EX, 10, 0)
    fcntl.lockf(ranges, EX, 10, 10)
    buffered = os.open(f"{here}/blobs/buffered", os.O_WRONLY | os.O_CREAT)
    os.write(buffered, b"buffered")
    with expired(here):
        take(f"{there}/blobs/shared", fcntl.flock, SH)
        take(f"{there}/keys/ranges", fcntl.lockf, EX, 10, 20)
    put(f"{here}/keys/unrelated", b"written")
    os.write(whole, b"still held")
    os.close(buffered)
    fails(errno.EAGAIN, take, f"{there}/keys/whole", fcntl.flock, SH)
    fails(errno.EAGAIN, take, f"{there}/blobs/shared", fcntl.flock, EX)
    for start in 0, 19:
        fails(errno.EAGAIN, take, f"{there}/keys/ranges", fcntl.lockf, EX, 1, start)
    assert here.stored("keys", "whole") == b"still held"
    assert here.stored("blobs", "buffered") == b"buffered"
    assert "lock reclaimed" in here.log()


def test_lock_that_was_granted_and_released_meanwhile_is_lost(here, there):
    idle = hold(f"{here}/keys/idle", fcntl.flock, EX)
    taken = hold(f"{here}/keys/taken", fcntl.flock, EX)
    buffered = os.open(f"{here}/blobs/covered", os.O_WRONLY | os.O_CREAT)
    os.write(buffered, b"stale")
    with expired(here):
        take(f"{there}/keys/taken", fcntl.flock, SH)
    fails(errno.ENOLCK, os.write, taken, b"stale")
    fails(errno.ENOLCK, put, f"{here}/keys/counter", b"stale")
    with contextlib.suppress(OSError):
        fcntl.flock(taken, fcntl.LOCK_UN)
    fails(errno.ENOLCK, os.close, buffered)
    os.write(idle, b"still held")
    fails(errno.EAGAIN, take, f"{there}/keys/idle", fcntl.flock, SH)
    assert here.stored("blobs", "covered") == b""

# SPDX-License-Identifier: Apache-2.0
"""reclaim.py HERE THERE WORKER: see reclaim.sh."""
import contextlib
import errno
import fcntl
import json
import os
import signal
import sys

from helpers import equal, fails, opened, put, run_tests, stored, wait
from sock import Connection

here, there, worker = sys.argv[1:]
EX, SH, NB = fcntl.LOCK_EX, fcntl.LOCK_SH, fcntl.LOCK_NB


def granted():
    return json.loads(Connection(os.environ["TALLY_SOCKET"]).ask("GET", "locks")[1])["locks"]


@contextlib.contextmanager
def expired():
    """Start no process inside: it would wait for the mount to close descriptors."""
    os.kill(int(worker), signal.SIGSTOP)
    try:
        wait("the expiry", lambda: not granted())
        yield
    finally:
        os.kill(int(worker), signal.SIGCONT)


def hold(name, lock, *args):
    fd = os.open(f"{here}/{name}", os.O_RDWR | os.O_CREAT)
    lock(fd, *args)
    return fd


def take_there(name, lock, how, *args):
    with opened(f"{there}/{name}", os.O_RDWR) as fd:
        lock(fd, how | NB, *args)
        lock(fd, fcntl.LOCK_UN, *args)


def test_locks_without_a_conflict_are_reclaimed():
    whole = hold("keys/whole", fcntl.flock, EX)
    hold("blobs/shared", fcntl.flock, SH)
    ranges = hold("keys/ranges", fcntl.lockf, EX, 10, 0)
    fcntl.lockf(ranges, EX, 10, 10)
    buffered = os.open(f"{here}/blobs/buffered", os.O_WRONLY | os.O_CREAT)
    os.write(buffered, b"buffered")
    with expired():
        take_there("blobs/shared", fcntl.flock, SH)
        take_there("keys/ranges", fcntl.lockf, EX, 10, 20)
    put(f"{here}/keys/unrelated", b"written")
    os.write(whole, b"still held")
    os.close(buffered)
    fails(errno.EAGAIN, take_there, "keys/whole", fcntl.flock, SH)
    fails(errno.EAGAIN, take_there, "blobs/shared", fcntl.flock, EX)
    for start in 0, 19:
        fails(errno.EAGAIN, take_there, "keys/ranges", fcntl.lockf, EX, 1, start)
    equal(stored("keys", "whole"), b"still held")
    equal(stored("blobs", "buffered"), b"buffered")


def test_lock_that_was_granted_and_released_meanwhile_is_lost():
    idle = hold("keys/idle", fcntl.flock, EX)
    taken = hold("keys/taken", fcntl.flock, EX)
    buffered = os.open(f"{here}/blobs/covered", os.O_WRONLY | os.O_CREAT)
    os.write(buffered, b"stale")
    with expired():
        take_there("keys/taken", fcntl.flock, SH)
    fails(errno.ENOLCK, os.write, taken, b"stale")
    fails(errno.ENOLCK, put, f"{here}/keys/counter", b"stale")
    with contextlib.suppress(OSError):
        fcntl.flock(taken, fcntl.LOCK_UN)
    fails(errno.ENOLCK, os.close, buffered)
    os.write(idle, b"still held")
    fails(errno.EAGAIN, take_there, "keys/idle", fcntl.flock, SH)
    equal(stored("blobs", "covered"), b"")


run_tests(globals())

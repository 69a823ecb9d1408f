# SPDX-License-Identifier: Apache-2.0
# locks.py TEST ARGUMENT...: run one of the functions below, which use fcntl(2)
# and flock(2) locks through several mounts.
import errno
import fcntl
import os
import signal
import struct
import sys
import time
from concurrent.futures import ThreadPoolExecutor

from helpers import wait
from sock import Connection


def fail(text):
    sys.exit("FAIL: " + text)


def expect(code, call, *args):
    """Require that the call fails with this errno."""
    try:
        call(*args)
    except OSError as e:
        if e.errno != code:
            fail(f"{args}: {e}, not {errno.errorcode[code]}")
        return
    fail(f"{args}: no {errno.errorcode[code]}")


def lock(fd, kind, start, length):
    fcntl.lockf(fd, kind | fcntl.LOCK_NB, length, start)


def unlock(fd, start, length):
    fcntl.lockf(fd, fcntl.LOCK_UN, length, start)


def getlk(fd, kind, start, length):
    """Return the type, start and length of a conflicting lock."""
    request = struct.pack("hhqqi4x", kind, os.SEEK_SET, start, length, 0)
    got = struct.unpack("hhqqi4x", fcntl.fcntl(fd, fcntl.F_GETLK, request))
    return (got[0], got[2], got[3])


def appears(name):
    """Wait for a file that was created through another mount."""
    deadline = time.monotonic() + 60
    while not os.path.exists(name):
        if time.monotonic() > deadline:
            fail(f"{name} does not appear")
        time.sleep(0.01)


def same(got, want):
    if got != want:
        fail(f"{got}, not {want}")


def ranges(*mounts):
    name = "/locks/ranges"
    os.makedirs(os.path.dirname(mounts[0] + name), exist_ok=True)
    with open(mounts[0] + name, "w", encoding="ascii") as f:
        f.write("0123456789")
    appears(mounts[1] + name)
    a, b = (os.open(m + name, os.O_RDWR) for m in mounts[:2])
    # Disjoint ranges have separate holders.
    lock(a, fcntl.LOCK_EX, 0, 10)
    expect(errno.EAGAIN, lock, b, fcntl.LOCK_EX, 5, 10)
    expect(errno.EAGAIN, lock, b, fcntl.LOCK_SH, 9, 1)
    lock(b, fcntl.LOCK_EX, 10, 10)
    same(getlk(b, fcntl.F_WRLCK, 0, 0), (fcntl.F_WRLCK, 0, 10))
    same(getlk(a, fcntl.F_RDLCK, 8, 10), (fcntl.F_WRLCK, 10, 10))
    # F_GETLK reports the conflict with the lowest offset.
    lock(b, fcntl.LOCK_EX, 40, 1)
    lock(b, fcntl.LOCK_EX, 30, 1)
    same(getlk(a, fcntl.F_WRLCK, 25, 0), (fcntl.F_WRLCK, 30, 1))
    unlock(b, 30, 11)
    same(getlk(a, fcntl.F_WRLCK, 0, 10)[0], fcntl.F_UNLCK)
    # Unlocking the middle splits a range.
    unlock(a, 3, 2)
    lock(b, fcntl.LOCK_EX, 3, 2)
    expect(errno.EAGAIN, lock, b, fcntl.LOCK_EX, 2, 1)
    unlock(b, 0, 0)
    # Shared ranges that extend to the end of the file.
    unlock(a, 0, 0)
    lock(a, fcntl.LOCK_SH, 100, 0)
    lock(b, fcntl.LOCK_SH, 200, 0)
    expect(errno.EAGAIN, lock, b, fcntl.LOCK_EX, 1 << 40, 1)
    unlock(a, 0, 0)
    lock(b, fcntl.LOCK_EX, 1 << 40, 1)
    expect(errno.EAGAIN, lock, a, fcntl.LOCK_SH, 1 << 40, 1)
    same(getlk(a, fcntl.F_WRLCK, 0, 0), (fcntl.F_RDLCK, 200, (1 << 40) - 200))
    # flock(2) locks are independent of ranges.
    fcntl.flock(a, fcntl.LOCK_EX | fcntl.LOCK_NB)
    expect(errno.EAGAIN, fcntl.flock, b, fcntl.LOCK_SH | fcntl.LOCK_NB)
    fcntl.flock(a, fcntl.LOCK_SH)
    fcntl.flock(b, fcntl.LOCK_SH)
    fcntl.flock(a, fcntl.LOCK_UN)
    # Closing any descriptor of the file releases the process's ranges.
    os.close(os.open(mounts[1] + name, os.O_RDWR))
    lock(a, fcntl.LOCK_EX, 0, 0)
    os.close(os.open(mounts[0] + name, os.O_RDONLY))
    lock(b, fcntl.LOCK_EX, 0, 0)
    os.close(os.open(mounts[1] + name, os.O_RDONLY))
    lock(a, fcntl.LOCK_EX, 0, 0)
    os.close(a)
    lock(b, fcntl.LOCK_EX, 0, 0)
    os.close(b)
    # After close(2), the next request on this host finds the file unlocked.
    for _ in range(100):
        fds = [os.open(mounts[1] + name, os.O_RDWR) for _ in range(2)]
        for fd in fds:
            fcntl.flock(fd, fcntl.LOCK_EX | fcntl.LOCK_NB)
            os.close(fd)
    # So does F_GETLK. Command 37 is F_OFD_SETLK.
    request = struct.pack("hhqqi4x", fcntl.F_WRLCK, os.SEEK_SET, 0, 0, 0)
    observer = os.open(mounts[1] + name, os.O_RDWR)
    for _ in range(50):
        fd = os.open(mounts[1] + name, os.O_RDWR)
        fcntl.fcntl(fd, 37, request)
        os.close(fd)
        same(getlk(observer, fcntl.F_WRLCK, 0, 0)[0], fcntl.F_UNLCK)
    os.close(observer)
    # Exiting releases the locks.
    pid = os.fork()
    if pid == 0:
        fd = os.open(mounts[0] + name, os.O_RDWR)
        lock(fd, fcntl.LOCK_EX, 0, 0)
        os._exit(0)
    os.waitpid(pid, 0)
    fd = os.open(mounts[1] + name, os.O_RDWR)
    fcntl.lockf(fd, fcntl.LOCK_EX)
    os.close(fd)


def apart(one, other):
    """Locks taken through two mounts conflict."""
    a, b = (os.open(n, os.O_RDWR) for n in (one, other))
    lock(a, fcntl.LOCK_EX, 0, 1)
    expect(errno.EAGAIN, lock, b, fcntl.LOCK_EX, 0, 1)
    same(getlk(b, fcntl.F_WRLCK, 0, 0), (fcntl.F_WRLCK, 0, 1))
    unlock(a, 0, 1)
    lock(b, fcntl.LOCK_EX, 0, 1)
    same(getlk(a, fcntl.F_WRLCK, 0, 0), (fcntl.F_WRLCK, 0, 1))


def count(name, times):
    """Increment the number in a file repeatedly."""
    appears(name)
    for _ in range(int(times)):
        with open(name, "r+", encoding="ascii") as f:
            f.read()  # the lock must refresh this
            fcntl.lockf(f, fcntl.LOCK_EX)
            f.seek(0)
            value = int(f.read() or 0) + 1
            f.seek(0)
            f.write(str(value))
            f.flush()
            os.fsync(f.fileno())
            fcntl.lockf(f, fcntl.LOCK_UN)


def hold(name, ready):
    """Hold a lock until reads and writes report its loss."""
    appears(name)
    fd = os.open(name, os.O_RDWR)
    fcntl.flock(fd, fcntl.LOCK_EX)
    with open(ready, "w", encoding="ascii"):
        pass
    deadline = time.monotonic() + 60
    while time.monotonic() < deadline:
        try:
            os.pread(fd, 1, 0)
        except OSError as e:
            if e.errno == errno.ENOLCK:
                expect(errno.ENOLCK, os.write, fd, b"x")
                return
        time.sleep(0.05)
    fail("the loss of the lock was not reported")


def interrupt(held, name):
    """A signal ends a blocked request with EINTR."""
    other = os.open(held, os.O_RDWR)
    fcntl.flock(other, fcntl.LOCK_EX)
    fcntl.lockf(other, fcntl.LOCK_EX)
    appears(name)
    fd = os.open(name, os.O_RDWR)
    for call in (lambda: fcntl.flock(fd, fcntl.LOCK_EX),
                 lambda: fcntl.lockf(fd, fcntl.LOCK_EX)):

        def handler(_sig, _frame):
            raise InterruptedError(errno.EINTR, "interrupted")

        signal.signal(signal.SIGALRM, handler)
        signal.setitimer(signal.ITIMER_REAL, 0.3, 0.3)
        began = time.monotonic()
        expect(errno.EINTR, call)
        signal.setitimer(signal.ITIMER_REAL, 0)
        if time.monotonic() - began > 8:
            fail("an interrupt took long")
    os.close(fd)
    os.close(other)


def deadlock(a1, b1, a2, b2):
    """Each of two processes requests the other's lock. One gets EDEADLK, and the
    other proceeds when that one unlocks."""
    ready, go = os.pipe(), os.pipe()
    pid = os.fork()
    if pid == 0:
        first, second = (os.open(n, os.O_RDWR) for n in (a1, b1))
        fcntl.lockf(first, fcntl.LOCK_EX)
        os.write(ready[1], b"x")
        os.read(go[0], 1)
        try:
            fcntl.lockf(second, fcntl.LOCK_EX)
        except OSError as e:
            os._exit(1 if e.errno == errno.EDEADLK else 2)
        os._exit(0)
    second, first = (os.open(n, os.O_RDWR) for n in (b2, a2))
    fcntl.lockf(second, fcntl.LOCK_EX)
    os.read(ready[0], 1)
    os.write(go[1], b"x")
    # The later of the two requests fails.
    try:
        fcntl.lockf(first, fcntl.LOCK_EX)
        same(os.waitstatus_to_exitcode(os.waitpid(pid, 0)[1]), 1)
    except OSError as e:
        same(e.errno, errno.EDEADLK)
        fcntl.lockf(second, fcntl.LOCK_UN)
        same(os.waitstatus_to_exitcode(os.waitpid(pid, 0)[1]), 0)


def threads(held, name):
    """Several threads of one process wait for the same range, and all get it."""
    other = os.open(held, os.O_RDWR | os.O_CREAT)
    appears(name)
    fd = os.open(name, os.O_RDWR)

    def take():
        fcntl.lockf(fd, fcntl.LOCK_EX)
        fcntl.lockf(fd, fcntl.LOCK_UN)

    def waiting():
        target = "lock?key=" + os.path.basename(name)
        return Connection(os.environ["TALLY_SOCKET"]).ask("GET", target)[1].count(b'"granted":false')

    for _ in range(3):
        fcntl.lockf(other, fcntl.LOCK_EX)
        with ThreadPoolExecutor(4) as pool:
            results = [pool.submit(take) for _ in range(4)]
            try:
                wait("four waiters", lambda: waiting() == 4)
            finally:
                fcntl.lockf(other, fcntl.LOCK_UN)
        for result in results:
            result.result()


globals()[sys.argv[1]](*sys.argv[2:])

# SPDX-License-Identifier: Apache-2.0
"""System calls and child processes, for tests of a file system.

Starting a process closes its copies of our descriptors, and every close commits a
blob's buffered writes. Only cat(), wait_for_content() and fork() start one."""
import contextlib
import ctypes
import errno
import glob
import os
import re
import signal
import sys
import threading
import traceback

from .process import run
from .wait import wait_for

CREATE = os.O_WRONLY | os.O_CREAT | os.O_TRUNC
APPEND = os.O_WRONLY | os.O_CREAT | os.O_APPEND
EXCLUSIVE = os.O_WRONLY | os.O_CREAT | os.O_EXCL
NOBODY = 65534
AT_FDCWD = -100
RENAME_NOREPLACE, RENAME_EXCHANGE = 1, 2
children = set()  # of fork(), until they are joined


@contextlib.contextmanager
def opened(path, flags, mode=0o644):
    fd = os.open(path, flags, mode)
    try:
        yield fd
    finally:
        os.close(fd)


def put(path, data, flags=CREATE, mode=0o666):
    """Open a file, write the bytes, and close it."""
    with opened(path, flags, mode) as fd:
        while data:  # after a short write, the next one reports the error
            data = data[os.write(fd, data):]


def open_busy(path, flags, first):
    """Open a blob and write `first`, which is stored at once. The next writes are buffered."""
    fd = os.open(path, flags, 0o644)
    os.write(fd, first)
    return fd


def get(path):
    with open(path, "rb") as f:
        return f.read()


def cat(path):
    """Read a file from another process. Return None if that fails."""
    result = run("cat", path, status=None)
    return None if result.status else result.stdout


def mode_of(path):
    return os.stat(path).st_mode & 0o7777


def libc_call(name, *arguments):
    """Call a function that the os module lacks, and raise OSError if it fails."""
    if getattr(ctypes.CDLL(None, use_errno=True), name)(*arguments):
        raise OSError(ctypes.get_errno(), f"{name}: {os.strerror(ctypes.get_errno())}")


def rename2(old, new, flags):
    libc_call("renameat2", AT_FDCWD, os.fsencode(old), AT_FDCWD, os.fsencode(new), flags)


def exchange(a, b):
    rename2(a, b, RENAME_EXCHANGE)


def outcome(call, *arguments):
    """Return the result of a call, or the name of its errno."""
    try:
        return call(*arguments)
    except OSError as e:
        return errno.errorcode[e.errno]


def fails(code, call, *arguments):
    """Require that a call fails with this errno."""
    assert outcome(call, *arguments) == errno.errorcode[code]


def assert_same(got, want):
    """Compare long contents, for which pytest's report would take minutes."""
    if got != want:
        assert got is not None, f"no content instead of {len(want)} bytes"
        at = len(os.path.commonprefix([bytes(got), bytes(want)]))
        raise AssertionError(f"got {len(got)} bytes and expected {len(want)}; at offset {at}, "
                             f"got {got[at:at + 40]} and expected {want[at:at + 40]}")


def wait_for_content(path, data):
    """Wait until another process reads these bytes."""
    try:
        wait_for(lambda: cat(path) == data)
    except AssertionError:
        assert_same(cat(path), data)


@contextlib.contextmanager
def signal_stream(number=signal.SIGURG):
    """Send a handled signal to every thread each 20 ms. Call this in the main thread."""
    def send():
        while not has_ended.wait(0.02):
            for thread in os.listdir("/proc/self/task"):
                outcome(libc_call, "tgkill", os.getpid(), int(thread), number)

    has_ended, sender = threading.Event(), threading.Thread(target=send)
    signal.signal(number, lambda *_: None)  # it stays, since a signal may still be pending
    sender.start()
    try:
        yield
    finally:
        has_ended.set()
        sender.join()


def become(uid):
    """Give up root for good. Call this in a child of fork()."""
    os.setgroups([])
    os.setgid(uid)
    os.setuid(uid)


def fork(call, *arguments):
    """Run call(*arguments) in a child process, and return its pid for join()."""
    sys.stdout.flush()
    if pid := os.fork():
        children.add(pid)
        return pid
    status = 1
    try:
        call(*arguments)
        status = 0
    except BaseException:
        traceback.print_exc()
    finally:
        sys.stdout.flush()
        sys.stderr.flush()
        os._exit(status)


def is_running(pid):
    """Return whether a child has yet to exit."""
    return not os.waitid(os.P_PID, pid, os.WEXITED | os.WNOHANG | os.WNOWAIT)


def reap(pid):
    """Wait for a child of fork(). Return its exit status, or the negated signal."""
    status = os.waitpid(pid, 0)[1]
    children.remove(pid)
    return os.waitstatus_to_exitcode(status)


def join(*pids):
    """Wait for children of fork(), none of which may have raised an exception."""
    assert [reap(pid) for pid in pids] == [0] * len(pids), "see the captured standard error"


def kill(*pids):
    """End children of fork(), and return what reap() does for each."""
    for pid in pids:
        os.kill(pid, signal.SIGKILL)
    return [reap(pid) for pid in pids]


def thread_states(*pids):
    """Return the states of all threads of these processes, such as "D" and "Z"."""
    texts = [outcome(get, path) for pid in pids for path in glob.glob(f"/proc/{pid}/task/*/status")]
    return {re.search(rb"State:.(.)", t)[1].decode() for t in texts if isinstance(t, bytes)}

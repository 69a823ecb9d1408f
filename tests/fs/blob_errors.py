# SPDX-License-Identifier: Apache-2.0
"""blob_errors.py HERE THERE: see blob_errors.sh."""
import contextlib
import ctypes
import errno
import glob
import os
import sys

from helpers import CREATE, equal, fails, get, join, opened, put, run_tests, spawn, stored
from sock import Connection

here, there = sys.argv[1:]
os.chdir(f"{here}/blobs")
APPEND = os.O_WRONLY | os.O_CREAT | os.O_APPEND


@contextlib.contextmanager
def quota_reached():
    """Start no process, because that would close descriptors and so commit."""
    def limit(n):
        status, text, _ = Connection(os.environ["TALLY_SOCKET"]).ask(
            "POST", "admin/limits/set", f'{{"tenant": "default", "limits": {{"bytes_on_disk": {n}}}}}')
        assert status == 200, text

    limit(1)
    try:
        yield
    finally:
        limit(0)


def fail_to_store(name):
    fd = os.open(name, CREATE)
    os.write(fd, b"a new report")
    with quota_reached():
        fails(errno.EDQUOT, os.close, fd)


def exchange(a, b):
    at_fdcwd, rename_exchange = -100, 2
    if ctypes.CDLL(None, use_errno=True).renameat2(at_fdcwd, a, at_fdcwd, b, rename_exchange):
        raise OSError(ctypes.get_errno(), "renameat2")


def test_failed_blob_cannot_replace_a_file():
    put("report", b"old")
    fail_to_store("tmp")
    fails(errno.EIO, os.rename, "tmp", "report")
    fails(errno.EIO, exchange, b"report", b"tmp")
    os.rename("tmp", "aside")
    os.utime("aside")
    with open("aside", "ab") as f:
        f.write(b"the end")
    fails(errno.EIO, os.rename, "aside", "report")
    equal(stored("blobs", "report"), b"old")


def test_blob_with_a_refused_write_cannot_replace_a_file():
    put("report", b"old")
    with opened("refused", CREATE) as fd:
        os.write(fd, b"the first half")
        os.fsync(fd)
        with quota_reached():
            fails(errno.EDQUOT, os.write, fd, b"the second half")
    fails(errno.EIO, os.rename, "refused", "report")
    equal(stored("blobs", "report"), b"old")


def test_failed_blob_can_be_written_again():
    for mount in here, there:
        put("report", b"old")
        fail_to_store("again")
        put(f"{mount}/blobs/again", b"new")
        os.rename("again", "report")
        equal(stored("blobs", "report"), b"new")


def test_data_reported_as_failed_is_never_stored():
    for report in os.fsync, lambda fd: os.close(os.dup(fd)):
        put("final", b"old")
        fd = os.open("final", os.O_WRONLY)
        os.write(fd, b"longer than before")
        with quota_reached():
            fails(errno.EDQUOT, report, fd)
        fails(errno.EDQUOT, os.write, fd, b"after a hole")
        fails(errno.EDQUOT, os.close, fd)
        equal(get("final"), b"old")
        equal(stored("blobs", "final"), b"old")


def test_log_continues_after_a_failure():
    fd = os.open("continued", APPEND)
    os.write(fd, b"lost\n")
    with quota_reached():
        fails(errno.EDQUOT, os.fsync, fd)
    fails(errno.EDQUOT, os.write, fd, b"refused\n")
    os.write(fd, b"stored\n")
    fails(errno.EDQUOT, os.close, fd)
    equal(stored("blobs", "continued"), b"stored\n")


def test_removal_of_buffered_data_is_reported():
    def replace(path):
        put(f"{path}.new", b"new")
        os.rename(f"{path}.new", path)

    for remove in os.unlink, replace:
        for notices_first in False, True:
            fd = os.open("removed", APPEND)
            os.write(fd, b"line\n")
            remove(f"{there}/blobs/removed")
            if notices_first:
                os.fstat(fd)
            fails(errno.EIO, os.fsync, fd)
            fails(errno.EIO, os.close, fd)
        fd = os.open("removed", APPEND)
        os.write(fd, b"line\n")
        remove(f"{here}/blobs/removed")  # as on a disk
        os.fsync(fd)
        os.close(fd)


def test_append_keeps_the_ttl_and_attributes(space):
    def attributes():
        st = os.stat(f"{there}/{space}/kept")
        return st.st_mode, st.st_uid, st.st_gid, os.getxattr(path, "user.note")

    path = f"{here}/{space}/kept"
    put(path, b"1")
    os.setxattr(path, "user.note", b"x")
    os.setxattr(path, "user.tally.ttl", b"3600")
    os.chmod(path, 0o640)
    before = attributes(), os.getxattr(path, "user.tally.expires_at")
    with open(path, "ab") as f:
        f.write(b"2")
    equal(stored(space, "kept"), b"12")
    equal((attributes(), os.getxattr(path, "user.tally.expires_at")), before)


def test_append_never_fails_during_rotation(space):
    def rotate(removes):
        log = f"{there}/{space}/log{removes}"
        for n in range(30):
            with contextlib.suppress(FileNotFoundError):
                os.unlink(log) if removes else os.rename(log, f"{log}.{n}")
            with contextlib.suppress(FileExistsError):
                os.close(os.open(log, os.O_WRONLY | os.O_CREAT | os.O_EXCL))

    for removes in False, True:
        log, lines = f"{here}/{space}/log{removes}", 0
        pid = spawn(rotate, removes)
        while not os.waitid(os.P_PID, pid, os.WEXITED | os.WNOHANG | os.WNOWAIT):
            fd = os.open(log, APPEND)
            lines += os.write(fd, b"\n")
            try:
                os.close(fd)
            except OSError as e:
                assert removes and e.errno == errno.EIO, e
        join(pid)
        if not removes:
            equal(sum(len(stored(space, os.path.basename(f))) for f in glob.glob(f"{log}*")), lines)


run_tests(globals(), "keys", "blobs")

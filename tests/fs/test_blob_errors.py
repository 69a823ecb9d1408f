# SPDX-License-Identifier: Apache-2.0
"""A failure to store a blob is reported, and destroys nothing else. It is final, except for a
shell's lines (test_lines.py)."""
import contextlib
import errno
import fcntl
import glob
import itertools
import mmap
import os
import socket

import pytest

from tallytest import wait_for
from tallytest.files import (APPEND, CREATE, EXCLUSIVE, NOBODY, cat, exchange, fails, fork,
                             is_running, join, open_busy, opened, outcome, put)
from tallytest.mount import Mount, start_proxy


@pytest.fixture(autouse=True)
def in_blobs(here):
    os.chdir(f"{here}/blobs")


BUFFER = b"x" * 1024  # looks like that of a program which checks close(2)


def fail_to_store(here, name):
    fd = open_busy(name, CREATE, b"a new")
    os.write(fd, BUFFER)
    with here.quota_reached():
        fails(errno.EDQUOT, os.close, fd)


def test_failed_blob_cannot_replace_a_file(here):
    put("report", b"old")
    fail_to_store(here, "tmp")
    fails(errno.EIO, os.rename, "tmp", "report")
    fails(errno.EIO, exchange, b"report", b"tmp")
    os.rename("tmp", "aside")
    os.utime("aside")
    with open("aside", "ab") as f:
        f.write(b"the end")
    fails(errno.EIO, os.rename, "aside", "report")
    assert here.stored("blobs", "report") == b"old"


def test_blob_with_a_refused_write_cannot_replace_a_file(here):
    put("report", b"old")
    with opened("refused", CREATE) as fd:
        os.write(fd, b"the first half")
        os.fsync(fd)
        with here.quota_reached():
            fails(errno.EDQUOT, os.write, fd, b"the second half")
    fails(errno.EIO, os.rename, "refused", "report")
    assert here.stored("blobs", "report") == b"old"


def test_failed_blob_can_be_written_again(here, there):
    for mount in here, there:
        put("report", b"old")
        fail_to_store(here, "again")
        put(f"{mount}/blobs/again", b"new")
        os.rename("again", "report")
        assert here.stored("blobs", "report") == b"new"


def test_data_reported_as_failed_is_never_stored(here):
    for report in os.fsync, lambda fd: os.close(os.dup(fd)):
        put("final", b"old")
        fd = os.open("final", os.O_WRONLY)
        os.write(fd, b"longer than before")
        with here.quota_reached():
            fails(errno.EDQUOT, report, fd)
        fails(errno.EDQUOT, os.write, fd, b"after a hole")
        fails(errno.EDQUOT, os.close, fd)
        assert cat("final") == b"old"
        assert here.stored("blobs", "final") == b"old"


@pytest.mark.parametrize("quota", [False, True])
@pytest.mark.parametrize("first", [b"old", b""])
def test_a_late_release_leaves_the_next_writers_data_alone(here, there, first, quota):
    """close(2) does not wait for FUSE's RELEASE. A descriptor in transit delays it further."""
    put("late", b"old")
    sender, receiver = socket.socketpair()
    with sender, opened("late", CREATE) as fd:
        os.write(fd, first)
        socket.send_fds(sender, [b"."], [fd])
    with opened("late", CREATE) as fd:
        os.write(fd, b"one")
        os.write(fd, BUFFER)
        with here.quota_reached() if quota else contextlib.nullcontext():
            receiver.close()
            for _ in range(10):  # nothing shows when the mount has served it
                there.catch_up()
                assert here.stored("blobs", "late") == b"one"
        os.write(fd, b", and the other")
    assert here.stored("blobs", "late") == b"one" + BUFFER + b", and the other"


def test_a_late_release_stores_its_truncation_beside_an_open_log(here):
    put("rotated", b"old")
    sender, receiver = socket.socketpair()
    with opened("rotated", APPEND) as log:
        with sender, opened("rotated", CREATE) as fd:
            socket.send_fds(sender, [b"."], [fd])
        os.write(log, b"line")
        receiver.close()
        os.stat(f"{here}/README")  # waits for the release
        assert here.stored("blobs", "rotated") == b"line"


@contextlib.contextmanager
def acting_as(uid):
    os.seteuid(uid)
    try:
        yield
    finally:
        os.seteuid(0)


@pytest.mark.root
@pytest.mark.parametrize("take", [fcntl.flock, fcntl.lockf])
@pytest.mark.parametrize("ending", ["unlock", "close", "share", "hand over"])
def test_the_end_of_a_lock_commits_only_the_writes_that_it_covers(sandbox, node, take, ending):
    """Otherwise any user could publish half of another's file, or discard it in an outage."""
    mount = Mount(sandbox, node, "shared", "allow_other").start()
    for uid in 7, 8:  # All of their writes are under some lock.
        fd = os.open(f"{mount}/keys/of-{uid}", CREATE)
        with acting_as(uid):
            fcntl.flock(fd, fcntl.LOCK_EX)
    for holder, writers in itertools.product([0, 7], [[7], [8], [7, 8], [8, 7]]):
        put(f"{mount}/blobs/data", b"")
        fd = open_busy(f"{mount}/blobs/data", APPEND, b"old")
        lock = os.open(f"{mount}/keys/lock", os.O_RDWR | os.O_CREAT)
        with acting_as(holder):
            take(lock, fcntl.LOCK_EX)
        for writer in writers:
            with acting_as(writer):
                os.write(fd, BUFFER)
        with acting_as(9):  # The user who took the lock counts, not the one who ends it.
            if ending == "close":
                os.close(lock)
            elif ending == "share":
                take(lock, fcntl.LOCK_SH)
            else:
                if ending == "hand over":
                    take(lock, fcntl.LOCK_EX)
                take(lock, fcntl.LOCK_UN)
        if ending == "close":
            wait_for(lambda: not mount.locks("lock", granted=True), "the release")
        committed = len(writers) if holder in (0, *writers) else 0
        assert mount.stored("blobs", "data") == b"old" + BUFFER * committed, (holder, writers)
        os.close(fd)
        if ending != "close":
            take(lock, fcntl.LOCK_UN)
            os.close(lock)


@pytest.mark.root
@pytest.mark.parametrize("unlocker", [0, NOBODY])
@pytest.mark.parametrize("opener, writer", [(0, 0), (0, NOBODY), (NOBODY, NOBODY), (7, 7)])
def test_an_unlock_reports_the_failed_writes_of_its_own_user_only(sandbox, node, unlocker, opener,
                                                                  writer):
    """Otherwise any user could make the transactions of another's database fail."""
    mount = Mount(sandbox, node, "shared", "allow_other").start()
    put(f"{mount}/blobs/shared", b"old")
    os.chmod(f"{mount}/blobs/shared", 0o666)
    directory = os.open(f"{mount}/blobs", os.O_PATH)
    lock = os.open(f"{mount}/keys/database", os.O_RDONLY | os.O_CREAT)

    fcntl.flock(lock, fcntl.LOCK_EX)  # root's lock covers every user
    with acting_as(opener):
        fd = os.open("shared", os.O_WRONLY, dir_fd=directory)
    with acting_as(writer):
        os.write(fd, b"longer than before")
    with mount.quota_reached(), acting_as(unlocker):
        result = outcome(fcntl.flock, lock, fcntl.LOCK_UN)
    assert result == ("EDQUOT" if unlocker in (opener, writer) else None)
    fails(errno.EDQUOT, os.close, fd)
    assert mount.stored("blobs", "shared") == b"old"


@pytest.mark.parametrize("flags, size, is_duplicated, is_stored", [
    (APPEND, 1, False, True), (CREATE, 1, False, True), (CREATE, 500_000, False, True),
    (EXCLUSIVE, 1, True, True), (EXCLUSIVE, 1, False, False), (CREATE, 1 << 20, False, False)],
    ids=[">>", ">", "long echo", "set -C", "tar", "cp"])
def test_only_the_first_short_write_of_a_redirection_is_stored_at_once(here, flags, size,
                                                                       is_duplicated, is_stored):
    name = f"first-{flags}-{size}-{is_duplicated}"
    with opened(name, flags) as fd:
        if is_duplicated:
            os.close(os.dup(fd))
        os.write(fd, mmap.mmap(-1, size))  # aligned, so that the kernel does not split it
        if is_stored:
            os.write(fd, BUFFER)
        assert len(here.stored("blobs", name)) == (size if is_stored else 0)
        os.close(os.dup(fd))  # as after `echo >&3`
        os.write(fd, b"3")
        assert here.stored("blobs", name).endswith(b"3")


@pytest.mark.parametrize("flags", [APPEND, CREATE], ids=[">>", ">"])
@pytest.mark.parametrize("size", [9000, 2 * 8192])
def test_a_line_is_not_stored_in_parts(here, flags, size):
    """stdio writes a long one in pieces, and another host could append between them."""
    name, line = f"line-{flags}-{size}", b"x" * (size - 1) + b"\n"
    with opened(name, flags) as fd:
        os.write(fd, line[:8192])
        assert here.stored("blobs", name) == b""
        os.write(fd, line[8192:])
        assert here.stored("blobs", name) == line


def test_a_quiet_log_stores_each_line_at_once(here):
    fd = open_busy("quiet", APPEND, b"1")
    os.write(fd, BUFFER)
    wait_for(lambda: here.stored("blobs", "quiet") == b"1" + BUFFER, "the timer")
    os.write(fd, b"3")
    assert here.stored("blobs", "quiet") == b"1" + BUFFER + b"3"
    os.close(fd)


def test_a_refused_echo_is_no_loss_to_the_log(sandbox, node):
    hold = sandbox.dir / "hold"
    proxy = start_proxy(sandbox, node, PROXY_HOLD=hold, PROXY_HOLD_TEXT="blob/commit")
    mount = Mount(sandbox, node, "proxied", url=proxy).start()
    os.chdir(f"{mount}/blobs")
    put("log.1", b"older")
    log = open_busy("log", APPEND, b"1")
    hold.touch()
    echo = fork(fails, errno.EDQUOT, put, "log", b"2", APPEND)
    wait_for(hold.read_text, "the commit")
    with mount.quota_reached():
        hold.unlink()
        join(echo)
    os.write(log, b"3")
    os.close(log)
    os.rename("log", "log.1")
    assert mount.stored("blobs", "log.1") == b"13"


def test_log_continues_after_a_failure(here):
    fd = open_busy("continued", APPEND, b"first\n")
    os.write(fd, BUFFER)
    with here.quota_reached():
        fails(errno.EDQUOT, os.fsync, fd)
    os.write(fd, b"stored\n")
    os.close(fd)
    assert here.stored("blobs", "continued") == b"first\nstored\n"


def test_lost_append_is_reported_to_its_writer_and_by_one_write(here):
    fd = open_busy("inherited", APPEND, b"first\n")
    os.write(fd, BUFFER)
    with here.quota_reached():
        join(fork(fails, errno.EDQUOT, os.close, fd))
    join(fork(os.close, fd))
    fails(errno.EDQUOT, os.close, os.dup(fd))
    join(fork(os.close, fd))
    fails(errno.EDQUOT, os.write, fd, b"refused\n")  # a shell would have ignored the close
    os.write(fd, b"stored\n")
    os.close(fd)
    assert here.stored("blobs", "inherited") == b"first\nstored\n"


def test_fsync_reports_a_lost_append_although_a_child_has_seen_it(here):
    fd = open_busy("synced", APPEND, b"first\n")
    os.write(fd, BUFFER)
    with here.quota_reached():
        join(fork(fails, errno.EDQUOT, os.close, fd))
    join(fork(fails, errno.EDQUOT, os.write, fd, b"refused\n"))
    fails(errno.EDQUOT, os.fsync, fd)
    os.fsync(fd)


@pytest.mark.parametrize("reporter", [os.fsync, os.close])
def test_a_database_continues_after_a_lost_write(here, reporter):
    """A program may repeat a failed write, and must still learn of the earlier ones."""
    put("database", b"old")
    fd = os.open("database", os.O_RDWR)
    os.pwrite(fd, b"lost", 0)
    with here.quota_reached():
        fails(errno.EDQUOT, os.close, os.dup(fd))
    fails(errno.EDQUOT, os.pwrite, fd, b"n", 0)
    os.pwrite(fd, b"n", 0)
    fails(errno.EDQUOT, reporter, fd if reporter is os.fsync else os.dup(fd))
    os.fsync(fd)
    os.close(fd)
    assert here.stored("blobs", "database") == b"nld"


def test_removal_of_buffered_data_is_reported(here, there):
    def replace(path):
        put(f"{path}.new", b"new")
        os.rename(f"{path}.new", path)

    for remove in os.unlink, replace:
        for notices_first in False, True:
            fd = open_busy("removed", APPEND, b"first\n")
            os.write(fd, BUFFER)
            remove(f"{there}/blobs/removed")
            if notices_first:
                os.fstat(fd)
            fails(errno.EIO, os.fsync, fd)
            fails(errno.EIO, os.close, fd)
        fd = open_busy("removed", APPEND, b"first\n")
        os.write(fd, b"line\n")
        remove(f"{here}/blobs/removed")  # as on a disk
        os.fsync(fd)
        os.close(fd)


def test_append_keeps_the_ttl_and_attributes(here, there, space):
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
    assert here.stored(space, "kept") == b"12"
    assert (attributes(), os.getxattr(path, "user.tally.expires_at")) == before


def test_append_never_fails_during_rotation(here, there, space):
    def rotate(removes):
        log = f"{there}/{space}/log{removes}"
        for n in range(30):
            with contextlib.suppress(FileNotFoundError):
                os.unlink(log) if removes else os.rename(log, f"{log}.{n}")
            with contextlib.suppress(FileExistsError):
                os.close(os.open(log, os.O_WRONLY | os.O_CREAT | os.O_EXCL))

    for removes in False, True:
        log, lines = f"{here}/{space}/log{removes}", 0
        pid = fork(rotate, removes)
        while is_running(pid):
            fd = os.open(log, APPEND)
            lines += os.write(fd, b"\n") + os.write(fd, b"\n")
            try:
                os.close(fd)
            except OSError as e:
                assert removes and e.errno == errno.EIO, e
        join(pid)
        if not removes:
            names = map(os.path.basename, glob.glob(f"{log}*"))
            assert sum(len(here.stored(space, name)) for name in names) == lines

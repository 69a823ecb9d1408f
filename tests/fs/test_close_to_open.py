# SPDX-License-Identifier: Apache-2.0
"""Writes in blobs/ are visible at once on the same mount, and are committed by close, fsync,
unlock and a timer. Tests that take a namespace also apply to keys/."""
import errno
import fcntl
import os
import subprocess
import sys
import tempfile
import time

import pytest

from tallytest import DEADLINE_S, RAW, wait_for
from tallytest.files import (CREATE, assert_same, cat, fails, fork, join, opened, put,
                             wait_for_content)
from tallytest.mount import CHUNK


def test_written_bytes_are_visible_to_other_processes(here, space):
    for size in 100, 4096, 100000:
        with tempfile.NamedTemporaryFile(dir=f"{here}/{space}", buffering=0) as f:
            f.write(b"x" * size)
            assert subprocess.check_output(["stat", "-c%s", f.name]) == b"%d\n" % size
            assert_same(cat(f.name), b"x" * size)


def test_new_file_can_be_opened_before_its_first_write(here, space):
    top = f"{here}/{space}/job"
    os.mkdir(top)
    with opened(f"{top}/log", CREATE), tempfile.TemporaryDirectory() as copy:
        assert subprocess.check_output(["ls", top]) == b"log\n"
        assert cat(f"{top}/log") == b""
        subprocess.run(["cp", "-a", top, copy], check=True)
        assert cat(f"{copy}/job/log") == b""


def test_close_by_any_process_commits(here):
    with opened(f"{here}/blobs/closed", CREATE) as fd:
        os.write(fd, b"parent")
        join(fork(os.close, fd))
        assert here.stored("blobs", "closed") == b"parent"
        subprocess.run(["printf", "child"], stdout=fd, check=True)
        assert here.stored("blobs", "closed") == b"parentchild"


def test_fsync_of_any_descriptor_commits(here):
    with opened(f"{here}/blobs/synced", CREATE) as fd:
        os.write(fd, b"data")
        with opened(f"{here}/blobs/synced", os.O_RDONLY) as reader:
            os.fsync(reader)
            assert here.stored("blobs", "synced") == b"data"


def start_writer(here, script):
    """Run Python code that leaves files open in a process of its own. Starting
    a command from the writer itself would close, and so commit, them."""
    child = subprocess.Popen(
        [sys.executable, "-c", f"import fcntl, os\n{script}\nprint(flush=True)\ninput()"],
        cwd=here, stdin=subprocess.PIPE, stdout=subprocess.PIPE)
    assert child.stdout.readline() == b"\n"
    return child


def test_unlock_commits(here):
    for call in "flock", "lockf":
        for lock in "blobs/unlocked", "keys/lock":
            writer = start_writer(here, f"""
fd = os.open("blobs/unlocked", os.O_RDWR | os.O_CREAT | os.O_TRUNC)
lock = os.open("{lock}", os.O_RDWR | os.O_CREAT)
fcntl.{call}(lock, fcntl.LOCK_EX)
os.write(fd, b"{call} {lock}")
fcntl.{call}(lock, fcntl.LOCK_UN)""")
            assert here.stored("blobs", "unlocked") == f"{call} {lock}".encode()
            writer.communicate(b"\n")


def test_idle_writer_is_committed(here):
    writer = start_writer(here, """
os.write(os.open("blobs/idle", os.O_WRONLY | os.O_CREAT | os.O_APPEND), b"line")""")
    wait_for(lambda: here.stored("blobs", "idle") == b"line", "the commit")
    writer.communicate(b"\n")


@pytest.mark.full  # takes 30 seconds
def test_slow_writer_is_committed(here):
    until = time.monotonic() + DEADLINE_S
    with subprocess.Popen(["perl", "-e", '$| = 1; open STDOUT, ">", shift; print while <STDIN>',
                           f"{here}/blobs/slow"], stdin=subprocess.PIPE, bufsize=0) as writer:
        while not here.stored("blobs", "slow"):
            assert time.monotonic() < until, "nothing was committed"
            writer.stdin.write(b"line\n")
            time.sleep(0.5)


def test_failed_commit_is_reported_to_every_closer(here):
    put(f"{here}/blobs/refused", b"old")
    fd = os.open(f"{here}/blobs/refused", os.O_WRONLY | os.O_APPEND)
    with here.quota_reached():
        r = subprocess.run(["head", "-c", "100000", "/dev/zero"], stdout=fd,
                           stderr=subprocess.PIPE)
        assert r.returncode and os.strerror(errno.EDQUOT).encode() in r.stderr, r
        try:
            os.close(fd)
        except OSError as e:
            assert e.errno == errno.EDQUOT
        assert here.stored("blobs", "refused") == b"old"


def test_known_failure_is_returned_by_the_write(here):
    with here.quota_reached():
        r = subprocess.run(["sh", "-c", 'echo some text >"$0"', f"{here}/blobs/known"],
                           stderr=subprocess.DEVNULL)
        assert r.returncode, "the shell exited with status 0"


def test_writes_resume_when_the_quota_is_raised(here):
    fd = os.open(f"{here}/blobs/resumed", os.O_WRONLY | os.O_CREAT | os.O_APPEND)
    with here.quota_reached():
        fails(errno.EDQUOT, os.write, fd, b"refused")
    os.write(fd, b"accepted")
    os.close(fd)
    assert here.stored("blobs", "resumed") == b"accepted"


def test_appends_from_two_mounts_survive(here, there, space):
    def append(mount, tag):
        for i in range(40):
            with opened(f"{mount}/{space}/log", os.O_WRONLY | os.O_APPEND) as fd:
                os.write(fd, b"%c %d\n" % (tag, i))

    put(f"{here}/{space}/log", b"")
    wait_for_content(f"{there}/{space}/log", b"")
    join(*(fork(append, m, tag) for m, tag in zip((here, there) * 2, b"abcd")))
    lines = here.stored(space, "log").splitlines()
    for tag in b"abcd":
        assert [l for l in lines if l[0] == tag] == [b"%c %d" % (tag, i) for i in range(40)]
    for mount in here, there:
        wait_for_content(f"{mount}/{space}/log", here.stored(space, "log"))


def test_buffered_appends_across_a_chunk_boundary_survive(here, there):
    base = os.urandom(CHUNK - 10)
    put(f"{here}/blobs/edge", base)
    wait_for_content(f"{there}/blobs/edge", base)
    fds = [os.open(f"{m}/blobs/edge", os.O_WRONLY | os.O_APPEND) for m in (here, there)]
    parts = [os.urandom(CHUNK + 100), os.urandom(5000)]
    for fd, part in zip(fds, parts):
        assert os.write(fd, part) == len(part)
    for fd in reversed(fds):
        os.close(fd)
    got = here.stored("blobs", "edge")
    assert_same(got, base + b"".join(parts if got.endswith(parts[1]) else reversed(parts)))


def test_disjoint_writes_from_two_mounts_survive(here, there):
    want = bytearray(os.urandom(CHUNK + 50000))
    put(f"{here}/blobs/disjoint", want)
    wait_for_content(f"{there}/blobs/disjoint", want)
    fds = [os.open(f"{m}/blobs/disjoint", os.O_RDWR) for m in (here, there)]
    want += bytes(300)
    # Neighbours in one page, both sides of a chunk boundary, and past the end.
    for i, at in enumerate((0, 100, 200, CHUNK - 150, CHUNK - 50, CHUNK + 50,
                            len(want) - 100, len(want) - 300)):
        want[at:at + 100] = os.urandom(100)
        os.pwrite(fds[i % 2], want[at:at + 100], at)
    for fd in fds:
        os.close(fd)
    assert_same(here.stored("blobs", "disjoint"), bytes(want))


def test_commit_waits_while_the_daemon_is_busy(here):
    def refusals():
        text = here.node.api.expect(200, "GET", "/metrics").body
        return sum(int(l.split()[-1]) for l in text.splitlines()
                   if l.startswith(b'tally_refused_total{reason="busy"}'))

    put(f"{here}/blobs/busy", b"old")
    before = refusals()
    stalled = [here.node.client() for _ in range(17)]  # one more than the daemon accepts
    for c in stalled:
        c.send("POST", "blob/chunk", b"x", Content_Length=2, Content_Type=RAW)
    wait_for(lambda: refusals() > before, "all transfers to be in use")
    with subprocess.Popen(["truncate", "-s", "0", f"{here}/blobs/busy"]) as writer:
        wait_for(lambda: writer.poll() is not None or refusals() > before + 3, "retries")
        for c in stalled:
            c.close()
    assert writer.returncode == 0
    assert here.stored("blobs", "busy") == b""


def test_write_beyond_the_size_limit_fails(here):
    with opened(f"{here}/blobs/huge", CREATE) as fd:
        os.write(fd, b"start")
        fails(errno.EFBIG, os.pwrite, fd, b"x", 1 << 40)
    assert here.stored("blobs", "huge") == b"start"

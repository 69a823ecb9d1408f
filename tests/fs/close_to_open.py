# SPDX-License-Identifier: Apache-2.0
"""close_to_open.py HERE THERE: writes in blobs/ are visible at once on the same
mount, and are committed by close, fsync, unlock and a timer. Tests that take a
namespace also apply to keys/. The arguments are two mounts."""
import errno
import fcntl
import os
import subprocess
import sys
import tempfile
import time

from helpers import (CREATE, DEADLINE_S, equal, expect, fails, get, join, opened,
                     put, quota_reached, run_tests, spawn, stored, wait)
from sock import RAW, V1, Connection

here, there = sys.argv[1:]
CHUNK = 4 << 20


def test_written_bytes_are_visible_to_other_processes(space):
    for size in 100, 4096, 100000:
        with tempfile.NamedTemporaryFile(dir=f"{here}/{space}", buffering=0) as f:
            f.write(b"x" * size)
            equal(subprocess.check_output(["stat", "-c%s", f.name]), b"%d\n" % size)
            equal(get(f.name), b"x" * size)


def test_new_file_can_be_opened_before_its_first_write(space):
    top = f"{here}/{space}/job"
    os.mkdir(top)
    with opened(f"{top}/log", CREATE), tempfile.TemporaryDirectory() as copy:
        equal(subprocess.check_output(["ls", top]), b"log\n")
        equal(get(f"{top}/log"), b"")
        subprocess.run(["cp", "-a", top, copy], check=True)
        equal(get(f"{copy}/job/log"), b"")


def test_close_by_any_process_commits():
    with opened(f"{here}/blobs/closed", CREATE) as fd:
        os.write(fd, b"parent")
        join(spawn(os.close, fd))
        equal(stored("blobs", "closed"), b"parent")
        subprocess.run(["printf", "child"], stdout=fd, check=True)
        equal(stored("blobs", "closed"), b"parentchild")


def test_fsync_of_any_descriptor_commits():
    with opened(f"{here}/blobs/synced", CREATE) as fd:
        os.write(fd, b"data")
        with opened(f"{here}/blobs/synced", os.O_RDONLY) as reader:
            os.fsync(reader)
            equal(stored("blobs", "synced"), b"data")


def start_writer(script):
    """Run Python code that leaves files open in a process of its own. Starting
    a command from the writer itself would close, and so commit, them."""
    child = subprocess.Popen(
        [sys.executable, "-c", f"import fcntl, os\n{script}\nprint(flush=True)\ninput()"],
        cwd=here, stdin=subprocess.PIPE, stdout=subprocess.PIPE)
    equal(child.stdout.readline(), b"\n")
    return child


def test_unlock_commits():
    for call in "flock", "lockf":
        for lock in "blobs/unlocked", "keys/lock":
            writer = start_writer(f"""
fd = os.open("blobs/unlocked", os.O_RDWR | os.O_CREAT | os.O_TRUNC)
lock = os.open("{lock}", os.O_RDWR | os.O_CREAT)
fcntl.{call}(lock, fcntl.LOCK_EX)
os.write(fd, b"{call} {lock}")
fcntl.{call}(lock, fcntl.LOCK_UN)""")
            equal(stored("blobs", "unlocked"), f"{call} {lock}".encode())
            writer.communicate(b"\n")


def test_lock_refreshes_an_open_file(space):
    put(f"{here}/{space}/turns", b"")
    expect(f"{there}/{space}/turns", b"")
    fds = [os.open(f"{m}/{space}/turns", os.O_RDWR) for m in (here, there)]
    for i in range(10):
        fd = fds[i % 2]
        fcntl.lockf(fd, fcntl.LOCK_EX)
        equal(os.fstat(fd).st_size, i)
        equal(os.pread(fd, 99, 0), b"%d" % i * i)
        os.pwrite(fd, b"%d" % (i + 1) * (i + 1), 0)
        fcntl.lockf(fd, fcntl.LOCK_UN)


def test_idle_writer_is_committed():
    writer = start_writer("""
os.write(os.open("blobs/idle", os.O_WRONLY | os.O_CREAT | os.O_APPEND), b"line")""")
    wait("the commit", lambda: stored("blobs", "idle") == b"line")
    writer.communicate(b"\n")


def test_slow_writer_is_committed():
    if not os.environ.get("TEST_FULL"):
        return  # takes 30 seconds
    until = time.monotonic() + DEADLINE_S
    with subprocess.Popen(["perl", "-e", '$| = 1; open STDOUT, ">", shift; print while <STDIN>',
                           f"{here}/blobs/slow"], stdin=subprocess.PIPE, bufsize=0) as writer:
        while not stored("blobs", "slow"):
            assert time.monotonic() < until, "nothing was committed"
            writer.stdin.write(b"line\n")
            time.sleep(0.5)


def test_failed_commit_is_reported_to_every_closer():
    put(f"{here}/blobs/refused", b"old")
    fd = os.open(f"{here}/blobs/refused", os.O_WRONLY | os.O_APPEND)
    with quota_reached():
        r = subprocess.run(["head", "-c", "100000", "/dev/zero"], stdout=fd,
                           stderr=subprocess.PIPE)
        assert r.returncode and os.strerror(errno.EDQUOT).encode() in r.stderr, r
        try:
            os.close(fd)
        except OSError as e:
            equal(e.errno, errno.EDQUOT)
        equal(stored("blobs", "refused"), b"old")


def test_known_failure_is_returned_by_the_write():
    with quota_reached():
        r = subprocess.run(["sh", "-c", 'echo some text >"$0"', f"{here}/blobs/known"],
                           stderr=subprocess.DEVNULL)
        assert r.returncode, "the shell exited with status 0"


def test_writes_resume_when_the_quota_is_raised():
    fd = os.open(f"{here}/blobs/resumed", os.O_WRONLY | os.O_CREAT | os.O_APPEND)
    with quota_reached():
        fails(errno.EDQUOT, os.write, fd, b"refused")
    os.write(fd, b"accepted")
    os.close(fd)
    equal(stored("blobs", "resumed"), b"accepted")


def test_appends_from_two_mounts_survive(space):
    def append(mount, tag):
        for i in range(40):
            with opened(f"{mount}/{space}/log", os.O_WRONLY | os.O_APPEND) as fd:
                os.write(fd, b"%c %d\n" % (tag, i))

    put(f"{here}/{space}/log", b"")
    expect(f"{there}/{space}/log", b"")
    join(*(spawn(append, m, tag) for m, tag in zip((here, there) * 2, b"abcd")))
    lines = stored(space, "log").splitlines()
    for tag in b"abcd":
        equal([l for l in lines if l[0] == tag], [b"%c %d" % (tag, i) for i in range(40)])
    for mount in here, there:
        expect(f"{mount}/{space}/log", stored(space, "log"))


def test_buffered_appends_across_a_chunk_boundary_survive():
    base = os.urandom(CHUNK - 10)
    put(f"{here}/blobs/edge", base)
    expect(f"{there}/blobs/edge", base)
    fds = [os.open(f"{m}/blobs/edge", os.O_WRONLY | os.O_APPEND) for m in (here, there)]
    parts = [os.urandom(CHUNK + 100), os.urandom(5000)]
    for fd, part in zip(fds, parts):
        equal(os.write(fd, part), len(part))
    for fd in reversed(fds):
        os.close(fd)
    got = stored("blobs", "edge")
    assert got in (base + parts[0] + parts[1], base + parts[1] + parts[0]), len(got)


def test_disjoint_writes_from_two_mounts_survive():
    want = bytearray(os.urandom(CHUNK + 50000))
    put(f"{here}/blobs/disjoint", want)
    expect(f"{there}/blobs/disjoint", want)
    fds = [os.open(f"{m}/blobs/disjoint", os.O_RDWR) for m in (here, there)]
    want += bytes(300)
    # Neighbours in one page, both sides of a chunk boundary, and past the end.
    for i, at in enumerate((0, 100, 200, CHUNK - 150, CHUNK - 50, CHUNK + 50,
                            len(want) - 100, len(want) - 300)):
        want[at:at + 100] = os.urandom(100)
        os.pwrite(fds[i % 2], want[at:at + 100], at)
    for fd in fds:
        os.close(fd)
    equal(stored("blobs", "disjoint"), bytes(want))


def test_commit_waits_while_the_daemon_is_busy():
    def connect():
        return Connection(os.environ["TALLY_SOCKET"])

    def refusals():
        c = connect()
        c.request("GET", "/metrics")
        return sum(int(l.split()[-1]) for l in c.getresponse().read().splitlines()
                   if l.startswith(b'tally_refused_total{reason="busy"}'))

    put(f"{here}/blobs/busy", b"old")
    before = refusals()
    stalled = [connect() for _ in range(17)]  # one more than the daemon accepts
    for c in stalled:
        c.request("POST", V1 + "blob/chunk", b"x", {"Content-Length": "2", "Content-Type": RAW})
    wait("all transfers to be in use", lambda: refusals() > before)
    with subprocess.Popen(["truncate", "-s", "0", f"{here}/blobs/busy"]) as writer:
        wait("retries", lambda: writer.poll() is not None or refusals() > before + 3)
        for c in stalled:
            c.close()
    equal(writer.returncode, 0)
    equal(stored("blobs", "busy"), b"")


def test_write_beyond_the_size_limit_fails():
    with opened(f"{here}/blobs/huge", CREATE) as fd:
        os.write(fd, b"start")
        fails(errno.EFBIG, os.pwrite, fd, b"x", 1 << 40)
    equal(stored("blobs", "huge"), b"start")


run_tests(globals(), "keys", "blobs")

# SPDX-License-Identifier: Apache-2.0
"""matrix_changes.py WRITER NEAR LATE SCRATCH: readers on the mounts NEAR and LATE
while WRITER, which uses another node, changes their files."""
import contextlib
import fcntl
import itertools
import mmap
import os
import pathlib
import select
import shutil
import subprocess
import sys
import time

from helpers import (CREATE, equal, expect, join, opened, put, run_tests, spawn, stored,
                     tally, wait)

writer, near, late, scratch = sys.argv[1:]
SECONDS = float(os.environ.get("MATRIX_SECONDS", 5 if os.environ.get("TEST_FULL") == "1" else 0))


def load(path):
    return pathlib.Path(path).read_bytes()


# Two programs of different sizes, neither with a final newline.
SHELL, ECHO = VERSIONS = [load(shutil.which(name)) + b"end" for name in ("dash", "echo")]
LINE = b"appended\n"


# --- changes; name includes the namespace

def write(path, data, flags=CREATE):
    with opened(path, flags, 0o755) as fd:
        equal(os.write(fd, data), len(data))


def by_rename(name, data):
    write(f"{writer}/{name}.new", data)
    os.rename(f"{writer}/{name}.new", f"{writer}/{name}")


def by_overwrite(name, data):
    write(f"{writer}/{name}", data)


def by_command(name, data):
    space, key = name.split("/")
    command = ["set", key, "-"] if space == "keys" else ["blob", "put", key, "-"]
    subprocess.run(["tally", *command], input=data, check=True, stdout=subprocess.DEVNULL)


def by_restore(name, data):
    """Return to the revision at which create() stored data."""
    space, key = name.split("/")
    tally("restore", str(revisions[name, data]), key, "--yes")


def append(name, data):
    write(f"{writer}/{name}", data, os.O_WRONLY | os.O_APPEND)


REPLACEMENTS = [by_rename, by_overwrite, by_command, by_restore]
revisions = {}


def create(name, *versions):
    """Store each version in turn, and wait until the readers have the last."""
    for data in versions:
        by_overwrite(name, data)
        revisions[name, data] = int(os.getxattr(f"{writer}/{name}", "user.tally.revision"))
    for mount in near, late:
        expect(f"{mount}/{name}", versions[-1])


# --- readers, which return the content, or None if they cannot tell

def output(*command):
    return subprocess.run(command, stdout=subprocess.PIPE, check=True).stdout


def cat(path):
    return output("cat", path)


def busybox_cat(path):
    return output("busybox", "cat", path)


def tail(path):
    return output("tail", "-n", "999999", path)


def cp(path):
    copy = f"{scratch}/copy.{os.getpid()}"
    r = subprocess.run(["cp", path, copy], stderr=subprocess.PIPE)
    if b"replaced while being copied" in r.stderr:  # as with rename on a disk
        return None
    equal((r.returncode, r.stderr), (0, b""))
    return load(copy)


def python(path):
    with open(path, "rb") as f:
        return b"".join(f)


def mapping(path):
    with open(path, "rb") as f, mmap.mmap(f.fileno(), 0, mmap.MAP_PRIVATE, mmap.PROT_READ) as m:
        return m[:]


def mapped_start(path):
    """On any file system, the part of a mapping that is truncated is unusable."""
    with open(path, "rb") as f, mmap.mmap(f.fileno(), 0, mmap.MAP_PRIVATE, mmap.PROT_READ) as m:
        return m[:len(ECHO)]


def execute(path):
    assert output(path, "-c", "echo ok") in (b"ok\n", b"-c echo ok\n")


READERS = [cat, busybox_cat, tail, cp, python, mapping, execute]


# --- hot loops

def race(name, change, is_stored, readers=READERS):
    """Run the readers on both mounts while change(1), change(2) ... is called."""
    stop, stopper = os.pipe()

    def change_all():
        os.close(stopper)
        for i in itertools.count(1):
            change(i)
            if select.select([stop], [], [], 0)[0]:
                return

    def read_all(path):
        until = time.monotonic() + SECONDS
        for i, reader in enumerate(itertools.cycle(readers)):
            if i >= 2 * len(readers) and time.monotonic() > until:
                return
            data = reader(path)
            assert data is None or is_stored(data), (
                f"{reader.__name__} {path}: {len(data)} bytes that end with {data[-20:]}")

    changer = spawn(change_all)
    try:
        join(*[spawn(read_all, f"{mount}/{name}") for mount in (near, late)])
    finally:
        os.close(stopper)
        join(changer)


def test_hot_replacement(space):
    for replace in REPLACEMENTS:
        name = f"{space}/hot.{space}.{replace.__name__}"
        create(name, ECHO, SHELL)
        race(name, lambda i: replace(name, VERSIONS[i % 2]), lambda data: data in VERSIONS)


def has_whole_lines(data):
    return data == ECHO + LINE * ((len(data) - len(ECHO)) // len(LINE))


def test_hot_append(space):
    name = f"{space}/hot.append"
    create(name, ECHO)
    race(name, lambda i: append(name, LINE), has_whole_lines)


def test_hot_truncate(space):
    name, lines = f"{space}/hot.truncate", 20000
    create(name, ECHO + LINE * lines)
    race(name,
         lambda i: os.truncate(f"{writer}/{name}", len(ECHO) + len(LINE) * max(lines - i, 0)),
         (ECHO + LINE * lines).startswith,
         [mapped_start if r is mapping else r for r in READERS])


# --- files that stay open

@contextlib.contextmanager
def running(*command):
    with subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE,
                          stderr=subprocess.DEVNULL, bufsize=0) as p:
        try:
            yield p
        finally:
            p.kill()


def expect_line(process, line):
    assert select.select([process.stdout], [], [], 60)[0], f"{process.args}: no {line}"
    equal(process.stdout.readline(), line)


def check_readers_keep(mount, name, replace):
    path = f"{mount}/{name}"
    with (running(path, "-c", "echo started; read x; echo $((6 * 7))") as program,
          opened(path, os.O_RDONLY) as unread, open(path, "rb") as lines,
          mmap.mmap(unread, 0, mmap.MAP_PRIVATE, mmap.PROT_READ) as m):
        expect_line(program, b"started\n")
        first = lines.readline()
        replace(name, ECHO)
        expect(path, ECHO)
        equal(output(path, "new"), b"new\n")
        equal(os.fstat(unread).st_size, len(SHELL))
        equal(os.pread(unread, 1 << 20, 0), SHELL)
        equal(first + b"".join(lines), SHELL)
        equal(m[:], SHELL)
        equal(load(f"/proc/{program.pid}/exe"), SHELL)
        program.stdin.write(b"\n")
        expect_line(program, b"42\n")


def test_open_readers_keep_their_content(space):
    def check(mount, replace):
        name = f"{space}/kept.{space}.{os.path.basename(mount)}.{replace.__name__}"
        create(name, ECHO, SHELL)
        check_readers_keep(mount, name, replace)

    join(*[spawn(check, m, r) for m in (near, late) for r in REPLACEMENTS])


def test_tail_notices_replacement(space):
    def check(mount, replace):
        name = f"{space}/named.{space}.{os.path.basename(mount)}.{replace.__name__}"
        create(name, b"the second value\n", b"first\n")
        with running("tail", "-s0.05", "--max-unchanged-stats=1", "-F", f"{mount}/{name}") as p:
            expect_line(p, b"first\n")
            replace(name, b"the second value\n")
            expect_line(p, b"the second value\n")
            append(name, LINE)
            expect_line(p, LINE)

    join(*[spawn(check, m, r) for m in (near, late) for r in REPLACEMENTS])


def test_descriptors_see_changes_in_place(space):
    def check(mount):
        name = f"{space}/followed.{os.path.basename(mount)}"
        create(name, b"first\n")
        with (running("tail", "-s0.05", "-f", f"{mount}/{name}") as p,
              opened(f"{mount}/{name}", os.O_RDONLY) as fd):
            expect_line(p, b"first\n")
            append(name, LINE)
            expect_line(p, LINE)
            with opened(f"{writer}/{name}", os.O_WRONLY) as other:
                os.pwrite(other, b"I", 1)
            wait("the write", lambda: os.pread(fd, 3, 1) == b"Irs")
            for truncate, line in ((lambda path: os.truncate(path, 0), b"two\n"),
                                   (lambda path: put(path, b""), b"3\n")):
                truncate(f"{writer}/{name}")
                wait("the truncation", lambda: os.pread(fd, 3, 1) == b"")
                append(name, line)
                expect_line(p, line)

    join(*[spawn(check, m) for m in (near, late)])


def test_writers_and_locks_stay_with_the_file(space):
    name = f"{space}/shared"
    path = f"{near}/{name}"
    create(name, b"old\n")
    with (opened(path, os.O_RDONLY) as reader, opened(path, os.O_RDWR) as fd):
        fcntl.flock(fd, fcntl.LOCK_EX)
        by_command(name, b"the new one\n")
        expect(path, b"the new one\n")
        equal(subprocess.run(["flock", "-n", path, "true"]).returncode, 1)
        equal(os.lseek(fd, 0, os.SEEK_END), 12)
        os.write(fd, LINE)
        os.fsync(fd)
        equal(stored(space, "shared"), b"the new one\n" + LINE)
        expect(path, b"the new one\n" + LINE)
        equal(os.pread(fd, 99, 0), b"the new one\n" + LINE)
        equal(os.lseek(reader, 0, os.SEEK_END), 4)
        equal(os.pread(reader, 99, 0), b"old\n")
        fcntl.flock(fd, fcntl.LOCK_UN)
        fcntl.flock(reader, fcntl.LOCK_SH)
        equal(os.pread(reader, 99, 0), b"the new one\n" + LINE)


def test_own_overwrite_keeps_the_inode(space):
    path = f"{near}/{space}/own"
    put(path, b"old")
    with opened(path, os.O_RDONLY) as fd:
        before = os.fstat(fd).st_ino
        put(path, b"newer")
        equal(os.stat(path).st_ino, before)
        equal(os.pread(fd, 9, 0), b"newer")


# A bind mount of a file behaves like this descriptor.
def test_reference_follows_replacement(space):
    name = f"{space}/bound"
    create(name, b"old")
    with opened(f"{near}/{name}", os.O_PATH) as fd:
        for data in b"a longer value", b"short":
            by_command(name, data)
            expect(f"/proc/{os.getpid()}/fd/{fd}", data)
            equal(busybox_cat(f"/proc/{os.getpid()}/fd/{fd}"), data)


def test_without_history(space):
    name = f"{space}/private.{space}"
    tally("history", "exclude", name.split("/")[1], "--yes")
    create(name, SHELL)
    check_readers_keep(near, name, by_overwrite)
    race(name, lambda i: by_overwrite(name, VERSIONS[i % 2]), lambda data: data in VERSIONS)


run_tests(globals(), "keys", "blobs")

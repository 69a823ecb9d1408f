# SPDX-License-Identifier: Apache-2.0
"""Every reader gets stored content while a file is replaced or changed in place, by another host
or through the same mount. One mount has a late change feed. The other runs unprivileged, in its
own PID namespace."""
import contextlib
import fcntl
import itertools
import mmap
import os
import select
import shutil
import subprocess
import tempfile
import threading
import time

import pytest

from tallytest import DEADLINE_S, FULL, Cluster, run, wait_for
from tallytest.files import assert_same, fork, get, join, opened, put, wait_for_content
from tallytest.mount import Mount, allow_mounts_by_users, start_confined, start_proxy

SECONDS = float(os.environ.get("TEST_SECONDS") or (5 if FULL else 0))
# Two programs of different sizes, neither with a final newline.
SHELL, ECHO = VERSIONS = [get(shutil.which(name)) + b"end" for name in ("dash", "echo")]
LINE = b"appended\n"


class Writer:
    """Changes files through a mount and its node. A name includes the namespace."""

    def __init__(self, mount, readers):
        self.mount, self.readers, self.revisions = mount, readers, {}

    def create(self, name, *versions):
        """Store each version in turn, and wait until the readers have the last."""
        for data in versions:
            self.overwrite(name, data)
            revision = os.getxattr(f"{self.mount}/{name}", "user.tally.revision")
            self.revisions[name, data] = int(revision)
        for mount in self.readers:
            wait_for_content(f"{mount}/{name}", versions[-1])

    def append(self, name, data):
        put(f"{self.mount}/{name}", data, os.O_WRONLY | os.O_APPEND)

    def overwrite(self, name, data):
        put(f"{self.mount}/{name}", data, mode=0o755)

    def rename(self, name, data):
        self.overwrite(f"{name}.new", data)
        os.rename(f"{self.mount}/{name}.new", f"{self.mount}/{name}")

    def command(self, name, data):
        space, key = name.split("/")
        self.mount.node.tally(*(["set"] if space == "keys" else ["blob", "put"]), key, "-",
                              input=data)

    def restore(self, name, data):
        """Return to the revision at which create() stored data."""
        top = "/" + "/".join(name.split("/")[:2])
        self.mount.node.tally("restore", self.revisions[name, data], top, "--yes")


@pytest.fixture(scope="module")
def nodes(module_sandbox):
    if os.geteuid() == 0:
        allow_mounts_by_users(module_sandbox)
    return Cluster(module_sandbox).keep_leader().start()


@pytest.fixture(scope="module")
def near(module_sandbox, nodes):
    if os.geteuid() == 0:
        return start_confined(module_sandbox, nodes[3], "near").wait_until_caching()
    return Mount(module_sandbox, nodes[3], "near").start().wait_until_caching()


@pytest.fixture(scope="module")
def late(module_sandbox, nodes):
    """A mount whose change feed is late."""
    proxy = start_proxy(module_sandbox, nodes[3], PROXY_FEED_DELAY_MS=200)
    return Mount(module_sandbox, nodes[3], "late", url=proxy).start().wait_until_caching()


@pytest.fixture(scope="module")
def writer(module_sandbox, nodes, near, late):
    return Writer(Mount(module_sandbox, nodes[1], "writer").start(), [near, late])


@pytest.fixture(params=["rename", "overwrite", "command", "restore"])
def replace(request, writer):
    """Each way to replace a file."""
    return getattr(writer, request.param)


# --- readers, which return the content, or None if they cannot tell

def output(*command):
    return run(*command).stdout


def cat(path):
    return output("cat", path)


def busybox_cat(path):
    return output("busybox", "cat", path)


def tail(path):
    return output("tail", "-n", "999999", path)


def cp(path):
    with tempfile.NamedTemporaryFile() as copy:
        r = run("cp", path, copy.name, status=None)
        if "replaced while being copied" in r.err:  # as with rename on a disk
            return None
        assert (r.status, r.err) == (0, "")
        return get(copy.name)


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


def spliced_start(path):
    """sendfile(2) lends pages to the pipe, where a truncation zeroes them on any file system."""
    return busybox_cat(path).partition(b"\0")[0]


def execute(path):
    assert output(path, "-c", "echo ok") in (b"ok\n", b"-c echo ok\n")


READERS = [cat, busybox_cat, tail, cp, python, mapping, execute]


# --- hot loops

def race(writer, name, change, is_stored, readers=READERS):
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
            is_right = data is None or is_stored(data)
            assert is_right, (
                f"{reader.__name__} {path}: {len(data)} bytes that end with {data[-20:]}")

    changer = fork(change_all)
    try:
        join(*[fork(read_all, f"{mount}/{name}") for mount in writer.readers])
    finally:
        os.close(stopper)
        join(changer)


def test_readers_get_whole_versions_during_replacements(writer, space, replace):
    name = f"{space}/hot.{space}.{replace.__name__}"
    writer.create(name, ECHO, SHELL)
    race(writer, name, lambda i: replace(name, VERSIONS[i % 2]), lambda data: data in VERSIONS)


def has_whole_lines(data):
    return data == ECHO + LINE * ((len(data) - len(ECHO)) // len(LINE))


def test_readers_get_whole_lines_during_appends(writer, space):
    name = f"{space}/hot.append"
    writer.create(name, ECHO)
    race(writer, name, lambda i: writer.append(name, LINE), has_whole_lines)


def test_readers_get_a_prefix_during_truncations(writer, space):
    name, lines = f"{space}/hot.truncate", 20000
    writer.create(name, ECHO + LINE * lines)
    race(writer, name,
         lambda i: os.truncate(f"{writer.mount}/{name}", len(ECHO + LINE * max(lines - i, 0))),
         (ECHO + LINE * lines).startswith,
         [{mapping: mapped_start, busybox_cat: spliced_start}.get(r, r) for r in READERS])


# --- a writer on the same mount

@pytest.fixture
def local(near):
    return Writer(near, [near])


def test_readers_get_whole_versions_during_local_renames(local, space):
    name = f"{space}/local.rename"
    local.create(name, ECHO, SHELL)
    race(local, name, lambda i: local.rename(name, VERSIONS[i % 2]), lambda data: data in VERSIONS)


def test_readers_get_whole_lines_during_local_appends(local, space):
    name = f"{space}/local.append"
    local.create(name, ECHO)
    race(local, name, lambda i: local.append(name, LINE), has_whole_lines,
         READERS[:-1])  # a file that is open for writing cannot be executed


# Other readers depend on the size, which an open with O_TRUNC resets as on a disk.
def test_read_is_atomic_during_local_overwrites(local):
    def overwrite(i):
        join(*[fork(local.overwrite, name, data) for data in VERSIONS])

    name = "keys/local.overwrite"
    local.create(name, ECHO, SHELL)
    race(local, name, overwrite, lambda data: data in VERSIONS, [cat, python, get] * 10)


def test_readers_get_the_old_value_until_the_first_write(local, near):
    local.create("keys/local.pending", SHELL)
    with opened(path := f"{near}/keys/local.pending", os.O_WRONLY | os.O_TRUNC) as fd:
        for reader in READERS:
            assert reader(path) in (SHELL, None), reader.__name__
        assert (os.fstat(fd).st_size, os.stat(path).st_size) == (0, len(SHELL))
        assert os.fstat(fd).st_ino == os.stat(path).st_ino
        check_readers_keep(near, "keys/local.pending", lambda name, data: (
            os.write(fd, data), os.dup2(os.open(os.devnull, os.O_RDONLY), fd)))


def test_reader_finishes_the_old_value_and_follows_a_growing_one(local, near):
    local.create(name := "keys/local.finished", b"old")
    with opened(f"{near}/{name}", os.O_RDONLY) as fd, opened(f"{near}/{name}", os.O_RDONLY) as slow:
        assert (os.read(fd, 9), os.read(slow, 1)) == (b"old", b"o")
        local.overwrite(name, b"NEWER")
        assert os.read(fd, 9) == os.read(fd, 9) == b""
        local.append(name, b"!")
        assert (os.read(fd, 9), os.read(slow, 9)) == (b"ER!", b"ld")


def test_tail_follows_a_log_that_is_about_to_be_overwritten(near):
    put(path := f"{near}/keys/local.log", b"the previous run\n")
    with opened(path, os.O_WRONLY | os.O_TRUNC) as fd, running("tail", "-s0.05", "-f", path) as p:
        expect_line(p, b"the previous run\n")
        os.write(fd, LINE)
        expect_line(p, LINE)


def test_truncated_file_is_empty_for_every_thread_and_writer(near, space):
    put(path := f"{near}/{space}/local.threads", b"0123456789")
    with opened(path, os.O_WRONLY | os.O_TRUNC) as fd:
        os.stat(path)
        thread = threading.Thread(target=os.lseek, args=(fd, 0, os.SEEK_END))
        thread.start()
        thread.join()
        assert os.lseek(fd, 0, os.SEEK_CUR) == 0
        put(path, LINE, os.O_WRONLY | os.O_APPEND)
    assert get(path) == LINE


def test_holder_of_a_removed_lock_file_notices(writer, near, space):
    name = f"{space}/removed.lock"
    writer.create(name, b"")
    with opened(f"{near}/{name}", os.O_WRONLY) as fd:
        writer.rename(name, b"")
        near.catch_up()
        assert not os.path.samestat(os.stat(f"{near}/{name}"), os.fstat(fd))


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
    assert select.select([process.stdout], [], [], DEADLINE_S)[0], f"{process.args}: no {line}"
    assert process.stdout.readline() == line


def check_readers_keep(mount, name, replace):
    path = f"{mount}/{name}"
    with (running(path, "-c", "echo started; read x; echo $((6 * 7))") as program,
          opened(path, os.O_RDONLY) as unread, open(path, "rb") as lines,
          mmap.mmap(unread, 0, mmap.MAP_PRIVATE, mmap.PROT_READ) as m):
        expect_line(program, b"started\n")
        first = lines.readline()
        replace(name, ECHO)
        wait_for_content(path, ECHO)
        assert output(path, "new") == b"new\n"
        assert os.fstat(unread).st_size == len(SHELL)
        assert_same(os.pread(unread, 1 << 20, 0), SHELL)
        assert_same(first + b"".join(lines), SHELL)
        os.posix_fadvise(unread, 0, 0, os.POSIX_FADV_DONTNEED)  # the pages are read again
        assert_same(m[:], SHELL)
        assert_same(get(f"/proc/{program.pid}/exe"), SHELL)
        program.stdin.write(b"\n")
        expect_line(program, b"42\n")


def test_open_readers_keep_their_content(writer, near, late, space, replace):
    def check(mount):
        name = f"{space}/kept.{space}.{mount.name}.{replace.__name__}"
        writer.create(name, ECHO, SHELL)
        check_readers_keep(mount, name, replace)

    join(*[fork(check, m) for m in (near, late)])


def test_tail_notices_replacement(writer, near, late, space, replace):
    def check(mount):
        name = f"{space}/named.{space}.{mount.name}.{replace.__name__}"
        writer.create(name, b"second\n", b"the first value\n")
        with running("tail", "-s0.05", "--max-unchanged-stats=1", "-F", f"{mount}/{name}") as p:
            expect_line(p, b"the first value\n")
            replace(name, b"second\n")
            expect_line(p, b"second\n")
            writer.append(name, LINE)
            expect_line(p, LINE)

    join(*[fork(check, m) for m in (near, late)])


def test_descriptors_see_changes_in_place(writer, near, late, space):
    def check(mount):
        name = f"{space}/followed.{mount.name}"
        writer.create(name, b"first\n")
        with (running("tail", "-s0.05", "-f", f"{mount}/{name}") as p,
              opened(f"{mount}/{name}", os.O_RDONLY) as fd):
            expect_line(p, b"first\n")
            writer.append(name, LINE)
            expect_line(p, LINE)
            with opened(f"{writer.mount}/{name}", os.O_WRONLY) as other:
                os.pwrite(other, b"I", 1)
            wait_for(lambda: os.pread(fd, 3, 1) == b"Irs", "the write")
            for truncate, line in ((lambda path: os.truncate(path, 0), b"two\n"),
                                   (lambda path: put(path, b""), b"3\n")):
                truncate(f"{writer.mount}/{name}")
                wait_for(lambda: os.pread(fd, 3, 1) == b"", "the truncation")
                writer.append(name, line)
                expect_line(p, line)

    join(*[fork(check, m) for m in (near, late)])


def test_writers_and_locks_stay_with_the_file(writer, near, space):
    name = f"{space}/shared"
    path = f"{near}/{name}"
    writer.create(name, b"old\n")
    with (opened(path, os.O_RDONLY) as reader, opened(path, os.O_RDWR) as fd):
        fcntl.flock(fd, fcntl.LOCK_EX)
        writer.command(name, b"the new one\n")
        wait_for_content(path, b"the new one\n")
        assert subprocess.run(["flock", "-n", path, "true"]).returncode == 1
        assert os.lseek(fd, 0, os.SEEK_END) == 12
        os.write(fd, LINE)
        os.fsync(fd)
        assert near.stored(space, "shared") == b"the new one\n" + LINE
        wait_for_content(path, b"the new one\n" + LINE)
        assert os.pread(fd, 99, 0) == b"the new one\n" + LINE
        # The kernel has one size for both, so the reader has the content that it describes.
        assert os.lseek(reader, 0, os.SEEK_END) == 12 + len(LINE)
        assert os.pread(reader, 4, 0) == b"the "
        fcntl.flock(fd, fcntl.LOCK_UN)
        fcntl.flock(reader, fcntl.LOCK_SH)
        assert os.pread(reader, 99, 0) == b"the new one\n" + LINE


def test_own_overwrite_keeps_the_inode(near, space):
    path = f"{near}/{space}/own"
    put(path, b"old")
    with opened(path, os.O_RDONLY) as fd:
        before = os.fstat(fd).st_ino
        put(path, b"newer")
        assert os.stat(path).st_ino == before
        assert os.pread(fd, 9, 0) == b"newer"


# A bind mount of a file behaves like this descriptor.
def test_reference_follows_replacement(writer, near, space):
    name = f"{space}/bound"
    writer.create(name, b"old")
    with opened(f"{near}/{name}", os.O_PATH) as fd:
        for data in b"a longer value", b"short":
            writer.command(name, data)
            wait_for_content(f"/proc/{os.getpid()}/fd/{fd}", data)
            assert busybox_cat(f"/proc/{os.getpid()}/fd/{fd}") == data


def test_readers_keep_their_content_without_history(writer, near, space):
    name = f"{space}/private.{space}"
    near.node.tally("history", "exclude", name.split("/")[1], "--yes")
    writer.create(name, SHELL)
    check_readers_keep(near, name, writer.overwrite)
    race(writer, name, lambda i: writer.overwrite(name, VERSIONS[i % 2]),
         lambda data: data in VERSIONS)

# SPDX-License-Identifier: Apache-2.0
"""Large files in blobs/ keep their versions apart, and survive crashes and full disks. See
test_close_to_open.py for when writes are committed, and tools.sh for ordinary tools."""
import errno
import hashlib
import mmap
import os
import signal

import pytest

from tallytest import FULL, Node, run, wait_for
from tallytest.files import (APPEND, CREATE, EXCLUSIVE, assert_same, cat, fails, fork, get,
                             is_running, join, kill, mode_of, opened, outcome, put,
                             wait_for_content)
from tallytest.mount import CAN_MAP, Mount


@pytest.fixture
def large():
    """Two chunks that no node has stored."""
    return os.urandom(5000000)


@pytest.fixture
def smaller():
    return os.urandom(4300000)


def read_rest(fd):
    return b"".join(iter(lambda: os.read(fd, 1 << 20), b""))


def restart(mount, **config):
    """Restart the daemon of a mount with another configuration."""
    mount.node.stop()
    mount.node.start("-c", mount.node.configure(config))
    wait_for(lambda: isinstance(outcome(os.listdir, f"{mount}/blobs"), list), "the mount")


# --- Versions

def test_reader_keeps_its_version_when_another_host_replaces_the_blob(here, there, large, smaller):
    put(f"{there}/blobs/replaced", large)
    wait_for_content(f"{here}/blobs/replaced", large)
    with opened(f"{here}/blobs/replaced", os.O_RDONLY) as fd:
        head = os.read(fd, 1000)
        put(f"{there}/blobs/replaced", smaller)
        wait_for_content(f"{here}/blobs/replaced", smaller)
        assert_same(head + read_rest(fd), large)
        assert_same(cat(f"/proc/{os.getpid()}/fd/{fd}"), large)  # this involves no lookup


def test_reader_keeps_a_removed_blob(here, smaller):
    put(f"{here}/blobs/unlinked", smaller)
    with opened(f"{here}/blobs/unlinked", os.O_RDONLY) as fd:
        os.unlink(f"{here}/blobs/unlinked")
        assert_same(read_rest(fd), smaller)


def test_only_one_exclusive_creation_succeeds(here, there):
    put(f"{here}/blobs/once", b"1", EXCLUSIVE)
    fails(errno.EEXIST, put, f"{there}/blobs/once", b"2", EXCLUSIVE)
    wait_for_content(f"{there}/blobs/once", b"1")


@pytest.fixture(params=["local", "remote"])
def changer(request, here, there):
    """The mount that changes a file of `here`."""
    return here if request.param == "local" else there


def test_cached_pages_are_never_served_for_another_version(here, there, changer, large):
    name = f"blobs/pages.{changer.name}"
    put(f"{here}/{name}", large)
    wait_for_content(f"{there}/{name}", large)
    with opened(f"{here}/{name}", os.O_RDONLY) as fd:
        os.read(fd, 1000)
        put(f"{changer}/{name}", b"short")
        wait_for_content(f"{here}/{name}", b"short")
        # After a local truncation, the reader is past the end, as on a disk.
        assert_same(read_rest(fd), b"" if changer is here else large[1000:])
    assert cat(f"{here}/{name}") == b"short"
    before = os.stat(f"{here}/{name}")
    put(f"{changer}/{name}", b"other")  # with the same size and modification time
    os.utime(f"{changer}/{name}", ns=(before.st_atime_ns, before.st_mtime_ns))
    wait_for_content(f"{here}/{name}", b"other")


def test_writer_continues_in_the_version_of_another_host(here, there):
    with opened(f"{here}/blobs/continued", CREATE) as fd:
        os.write(fd, b"a" * 8192)
        os.fsync(fd)
        wait_for_content(f"{there}/blobs/continued", b"a" * 8192)
        put(f"{there}/blobs/continued", b"b" * 8192)
        os.write(fd, b"end")
    assert_same(cat(f"{here}/blobs/continued"), b"b" * 8192 + b"end")
    os.chmod(f"{here}/blobs/continued", 0o600)
    assert mode_of(f"{here}/blobs/continued") == 0o600


def test_late_close_does_not_store_the_truncation_of_another_descriptor(here):
    put(path := f"{here}/blobs/late", b"old")
    with opened(path, CREATE) as fd:
        os.write(fd, b"new")
        late = os.dup(fd)
    with opened(path, CREATE) as fd:
        os.close(late)
        assert here.stored("blobs", "late") == b"new"
        os.write(fd, b"newest")
    assert cat(path) == b"newest"


@pytest.mark.parametrize("flags", [os.O_TRUNC, 0], ids=["truncating", "in_place"])
def test_concurrent_readers_never_get_replaced_bytes(here, flags):
    """As on a disk, a read that overlaps a write can return parts of both versions."""
    path, size, rounds = f"{here}/blobs/busy{flags}", 100000, 100 if FULL else 40
    written = mmap.mmap(-1, 1)  # the last complete version, shared with the readers

    def write(version):
        with opened(path, os.O_WRONLY | os.O_CREAT | flags) as fd:
            os.write(fd, bytes([version]) * size)
            written[0] = version

    def read(fd):
        oldest = written[0]
        data = os.pread(fd, size + 1, 0)
        if flags:  # a concurrent truncation can zero the pages that are being read
            assert not any(0 < version < oldest for version in set(data))
        else:
            assert len(data) == size and min(data) >= oldest

    def touch_pages(fd):
        with mmap.mmap(fd, 0, prot=mmap.PROT_READ) as m:
            return m[::4096]

    def repeat(call):
        while True:
            with opened(path, os.O_RDONLY) as fd:
                call(fd)

    write(0)
    can_map = CAN_MAP and not flags  # mapping a truncated file raises SIGBUS
    readers = [fork(repeat, call) for call in [touch_pages if can_map else read] + [read] * 3]
    for version in range(1, rounds + 1):
        write(version)
    assert kill(*readers) == [-signal.SIGKILL] * 4
    assert_same(get(path), bytes([rounds]) * size)


# --- Open blobs whose names change

def test_new_blob_is_usable_after_its_removal(here, changer):
    name = f"blobs/new.{changer.name}"
    for _ in range(2):
        with opened(f"{here}/{name}", os.O_RDWR | os.O_CREAT | os.O_EXCL) as fd:
            os.unlink(f"{changer}/{name}")
            here.catch_up()  # or else close() may report that the data is not stored
            os.write(fd, b"only here")
            assert os.pread(fd, 99, 5) == b"here"


@pytest.mark.parametrize("is_replaced", [False, True], ids=["current", "superseded"])
@pytest.mark.parametrize("call", ["unlink", "rename"])
def test_removal_through_the_same_mount_fails_no_writer(here, there, call, is_replaced):
    name = f"blobs/own.{call}.{is_replaced}"
    put(other := f"{here}/{name}.new", b"other")
    with opened(f"{here}/{name}", APPEND) as fd:
        if is_replaced:
            put(f"{there}/{name}", b"theirs")
            here.catch_up()
        os.write(fd, b"before")
        if call == "unlink":
            os.unlink(f"{here}/{name}")
        else:
            os.rename(other, f"{here}/{name}")
        os.write(fd, b"after")


def test_existing_blob_is_usable_after_its_removal(here, changer):
    name = f"blobs/existing.{changer.name}"
    put(f"{here}/{name}", b"0123456789")
    with opened(f"{here}/{name}", os.O_RDWR) as fd:
        os.unlink(f"{changer}/{name}")
        assert os.pread(fd, 99, 0) == b"0123456789"
        os.pwrite(fd, b"x", 5)
        os.ftruncate(fd, 8)
        assert os.pread(fd, 99, 0) == b"01234x67"
    assert not os.path.exists(f"{changer}/{name}")


def test_committed_content_remains_after_the_removal(here, changer):
    name = f"blobs/committed.{changer.name}"
    for flags in os.O_EXCL, 0, os.O_TRUNC:
        with opened(f"{here}/{name}", os.O_RDWR | os.O_CREAT | flags) as fd:
            os.pwrite(fd, b"stored", 0)
            os.fsync(fd)
            if flags != os.O_TRUNC:
                os.close(os.open(f"{changer}/{name}", os.O_RDONLY))
            os.unlink(f"{changer}/{name}")
            rest = b"" if flags else b"6789"
            assert os.pread(fd, 99, 0) == b"stored" + rest
            os.pwrite(fd, b"S", 0)
            assert os.pread(fd, 99, 0) == b"Stored" + rest
        put(f"{here}/{name}", b"0123456789")


def test_writer_follows_remote_renames_of_the_blob_and_its_directory(here, there, large):
    os.mkdir(f"{here}/blobs/m1")
    with opened(f"{here}/blobs/m1/log", CREATE) as fd:
        os.write(fd, large)
        os.fsync(fd)
        os.rename(f"{there}/blobs/m1", f"{there}/blobs/m2")
        os.rename(f"{there}/blobs/m2/log", f"{there}/blobs/log.1")
        os.write(fd, b"end")
    wait_for_content(f"{there}/blobs/log.1", large + b"end")
    assert not os.path.exists(f"{here}/blobs/m1")


def test_writer_follows_a_remote_rename_of_a_blob_that_is_being_read(here, there, large):
    put(f"{here}/blobs/read", large)
    with opened(f"{here}/blobs/read", os.O_RDONLY) as reader:
        os.read(reader, 1000)
        with opened(f"{here}/blobs/read", APPEND) as fd:
            os.rename(f"{there}/blobs/read", f"{there}/blobs/read.1")
            os.write(fd, b"end")
    wait_for_content(f"{there}/blobs/read.1", large + b"end")


# --- Faults

def test_crash_loses_only_what_was_written_after_the_last_commit(mount, large):
    fd = os.open(f"{mount}/blobs/killed", CREATE)
    os.write(fd, large)
    os.close(os.dup(fd))
    os.write(fd, b"buffered")
    mount.kill()
    mount.release()
    assert_same(mount.stored("blobs", "killed")[:len(large)], large)


def test_data_of_an_idle_writer_outlives_the_collection_of_chunks(sandbox, large):
    node = Node(sandbox, config={"blobs": {"grace": 4}}).start()
    mount = Mount(sandbox, node, "mount").start()
    put(path := f"{mount}/blobs/idle", b"old")
    digest = hashlib.blake2b(b"unwanted", digest_size=32).hexdigest()
    chunk = node.data / "blobs" / digest[:2] / digest[2:]
    put(f"{path}-removed", b"base")
    removed = os.open(f"{path}-removed", os.O_RDWR)
    with opened(path, os.O_RDWR) as fd:
        os.write(fd, large)
        os.write(removed, b"c")
        node.api.expect(202, "POST", "blob/delete?key=idle-removed")  # a fork would flush
        fails(errno.EIO, os.fsync, removed)
        node.tally("blob", "put", "unwanted", "-", input=b"unwanted")
        assert chunk.exists()
        node.tally("blob", "delete", "unwanted")
        node.tally("history", "purge", "unwanted", "--yes")
        wait_for(lambda: not chunk.exists(), "the collection")
        assert os.pread(removed, 9, 0) == b"case"
    fails(errno.EIO, os.close, removed)
    assert_same(cat(path), large)
    assert_same(mount.stored("blobs", "idle"), large)


def test_append_applies_to_the_newest_version_even_if_local_reads_lag(sandbox):
    node = Node(sandbox, config={"commit_delay_us": 500000}).start()
    path = f"{Mount(sandbox, node, 'mount').start()}/blobs/newest"
    for i in range(3):
        put(path, b"old %d" % i)
        assert get(path) == b"old %d" % i
        node.tally("blob", "put", "newest", "-", input=b"new %d" % i)
        put(path, b"end", APPEND)
        assert get(path) == b"new %dend" % i


def test_full_disk_refuses_a_new_blob(sandbox, mount, large):
    restart(mount, min_free_bytes="60T")
    result = run("cp", sandbox.write("large", large), f"{mount}/blobs/full", status=1)
    assert os.strerror(errno.ENOSPC) in result.err
    assert not cat(f"{mount}/blobs/full")


def test_refused_truncation_leaves_nothing_pending(mount, large, smaller):
    put(path := f"{mount}/blobs/cut", large)
    restart(mount, min_free_bytes="60T")
    fails(errno.ENOSPC, os.truncate, path, 10)
    restart(mount)
    mount.node.tally("blob", "put", "cut", "-", input=smaller)
    put(path, b"end", APPEND)
    assert_same(cat(path), smaller + b"end")


def test_commit_that_a_full_disk_refused_can_be_retried(mount):
    def grow(fd):
        os.ftruncate(fd, 5000000)
        os.fsync(fd)

    def write():
        fd = os.open(path, os.O_RDWR)
        os.write(fd, b"x" * 3000000)
        fails(errno.ENOSPC, grow, fd)
        refused.touch()
        wait_for(lambda: outcome(grow, fd) is None, "the retry")

    put(path := f"{mount}/blobs/grown", b"")
    refused = mount.sandbox.dir / "refused"
    restart(mount, min_free_bytes="60T")
    writer = fork(write)  # starting the daemon would close our own descriptors
    wait_for(lambda: refused.exists() or not is_running(writer), "the refusal")
    restart(mount)
    join(writer)
    assert_same(cat(path), b"x" * 3000000 + bytes(2000000))

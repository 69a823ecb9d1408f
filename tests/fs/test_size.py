# SPDX-License-Identifier: Apache-2.0
"""The size of an open file after a lock: cases that test_model.py draws rarely or never.
fs/core/kernel_attr.h has their causes."""
import fcntl
import os
import signal
import time
import uuid
from concurrent.futures import ThreadPoolExecutor

import pytest
from drawn import send

from tallytest import BUILD, run, wait_for
from tallytest.files import (APPEND, assert_same, fork, get, is_running, join, open_busy, opened,
                             put, wait_for_content)
from tallytest.mount import Mount

BUFFER = b"part" * 256  # is not taken for a line, and so is not stored promptly


def repeat(call, *arguments):
    while True:
        call(*arguments)


@pytest.fixture
def name(here, there, space):
    """A file of 1000 bytes."""
    name = f"{space}/{uuid.uuid4()}"
    put(f"{here}/{name}", os.urandom(1000))
    there.catch_up()
    return name


@pytest.fixture(params=["alone", "followed", "superseded"])
def open_earlier(request, here, there):
    """Opens a file, which another host then replaces with `body`. An unread descriptor alone
    makes the name get another inode."""
    def call(name, flags, body):
        put(f"{there}/{name}", b"old")
        here.catch_up()
        if request.param == "superseded":
            with opened(f"{here}/{name}", os.O_RDONLY) as unread:
                put(f"{there}/{name}", body)
                wait_for_content(f"{here}/{name}", body)
                return os.open(f"/proc/self/fd/{unread}", flags)
        fd = os.open(f"{here}/{name}", flags)
        if request.param == "followed":
            os.open(f"{here}/{name}", os.O_RDONLY)
        put(f"{there}/{name}", body)
        return fd

    return call


# Each takes a descriptor of the file, and the path of a lock beside it.
LOCKS = {"flock": lambda fd, path: fcntl.flock(fd, fcntl.LOCK_EX),
         "lock_file": lambda fd, path: fcntl.flock(os.open(path, os.O_CREAT), fcntl.LOCK_EX),
         "exclusive": lambda fd, path: os.open(path, os.O_CREAT | os.O_EXCL),
         "mkdir": lambda fd, path: os.mkdir(path),
         "sync": lambda fd, path: os.fsync(os.open(os.path.dirname(path), os.O_RDONLY))}


@pytest.mark.parametrize("lock", LOCKS)
@pytest.mark.parametrize("change", [APPEND, os.O_WRONLY, os.O_WRONLY | os.O_TRUNC])
@pytest.mark.parametrize("turns", [1, 2])
def test_calls_that_do_not_request_the_size_have_it(here, there, name, lock, change, turns):
    with opened(f"{here}/{name}", os.O_RDWR | os.O_APPEND) as fd:
        send(fd, 9999, 0)
        for mount, size in [(there, 1500), (here, 1700)][:turns]:
            put(f"{mount}/{name}", os.urandom(size), change)
        want = get(f"{mount}/{name}")
        LOCKS[lock](fd, f"{here}/{name}.lock")
        assert_same(send(fd, 9999, 0), want)
        os.write(fd, b"record")
        assert os.lseek(fd, 0, os.SEEK_CUR) == len(want) + 6


def test_a_lock_does_not_begin_to_read_a_version(here, there, name):
    with opened(f"{here}/{name}", os.O_RDONLY) as fd:
        put(f"{there}/{name}", b"more", APPEND)
        fcntl.flock(fd, fcntl.LOCK_EX)
        put(f"{here}/{name}", b"0123456789")
        assert os.pread(fd, 99, 2) == b"23456789"


@pytest.mark.parametrize("lock", ["mkdir", "lock_file"])
def test_an_earlier_descriptor_does_not_publish_a_truncation(here, there, open_earlier, name, lock):
    LOCKS[lock](None, f"{here}/{name}.lock")
    earlier = open_earlier(name, os.O_RDWR, b"precious")
    with opened(f"{here}/{name}", os.O_WRONLY | os.O_TRUNC):
        os.fstat(earlier)
        os.read(earlier, 1)
        there.catch_up()
        assert get(f"{there}/{name}") == b"precious"


@pytest.mark.parametrize("lock", LOCKS)
def test_an_earlier_descriptor_reads_half_of_an_overwrite_without_publishing_it(
        here, there, open_earlier, lock):
    name = f"blobs/{uuid.uuid4()}"
    earlier = open_earlier(name, os.O_RDWR, b"precious")
    LOCKS[lock](earlier, f"{here}/{name}.lock")
    with opened(f"{here}/{name}", os.O_WRONLY | os.O_TRUNC) as later:
        for count in range(1, 4):
            os.write(later, BUFFER)
            assert send(earlier, 9999, 0) == os.pread(earlier, 9999, 0) == BUFFER * count
            assert os.lseek(earlier, 0, os.SEEK_END) == len(BUFFER) * count
            assert get(f"{there}/{name}") == b"precious"


@pytest.mark.parametrize("flags", [os.O_RDONLY, os.O_RDWR])
@pytest.mark.parametrize("lock", ["mkdir", "lock_file"])
def test_a_follower_of_a_replaced_log_does_not_make_each_line_a_commit(
        here, open_earlier, lock, flags):
    name = f"blobs/{uuid.uuid4()}"
    log = open_earlier(name, APPEND, b"new")
    LOCKS[lock](None, f"{here}/{name}.lock")
    follower = os.open(f"{here}/{name}", flags)
    for count in range(1, 101):
        os.write(log, b".")
        assert send(follower, 9999, 0) == os.pread(follower, 9999, 0) == b"new" + b"." * count
    os.close(log)
    assert int(os.getxattr(f"{here}/{name}", "user.tally.version")) < 20


@pytest.mark.parametrize("publish", ["fsync", "close", "unlock", "rename", "link"])
def test_publishing_a_file_includes_the_writes_of_an_earlier_descriptor(
        here, there, open_earlier, name, publish):
    earlier = open_earlier(name, APPEND, b"new")
    with opened(f"{here}/{name}", os.O_RDWR) as later:
        os.write(earlier, b"er")
        if publish == "fsync":
            os.fsync(later)
        elif publish == "close":
            os.close(os.dup(later))
        elif publish == "unlock":
            fcntl.flock(later, fcntl.LOCK_EX)
            fcntl.flock(later, fcntl.LOCK_UN)
        else:
            getattr(os, publish)(f"{here}/{name}", f"{here}/{name}.2")
            name += ".2"
        there.catch_up()
        assert get(f"{there}/{name}") == b"newer"


@pytest.mark.parametrize("publish", ["fsync", "unlock", "append", "ftruncate"])
def test_an_earlier_descriptor_stores_a_later_truncation(there, open_earlier, here, name, publish):
    earlier = open_earlier(name, APPEND, b"old")
    fcntl.flock(earlier, fcntl.LOCK_EX)
    expected = {"append": b"line", "ftruncate": bytes(2)}.get(publish, b"")
    with opened(f"{here}/{name}", os.O_WRONLY | os.O_TRUNC):
        {"fsync": lambda: os.fsync(earlier), "unlock": lambda: None,
         "append": lambda: os.write(earlier, b"line"),
         "ftruncate": lambda: os.ftruncate(earlier, 2)}[publish]()
        if publish != "fsync":
            fcntl.flock(earlier, fcntl.LOCK_UN)
        assert there.stored(*name.split("/")) == expected
    assert get(f"{here}/{name}") == expected


def test_other_locks_do_not_disturb_a_holder_that_has_emptied_the_file(here, there, name):
    others = [fork(repeat, os.fsync, os.open(here, os.O_RDONLY)) for _ in range(2)]
    fd = os.open(f"{here}/{name}", os.O_RDWR)
    for _ in range(int(os.environ.get("TEST_STEPS") or 100)):
        put(f"{there}/{name}", os.urandom(2000))
        fcntl.flock(fd, fcntl.LOCK_EX)
        put(f"{here}/{name}", b"")
        assert os.lseek(fd, 0, os.SEEK_END) == 0
        fcntl.flock(fd, fcntl.LOCK_UN)
    assert all(map(is_running, others))


def test_simultaneous_writes_through_several_generations_are_shared(here, open_earlier, name):
    fds = [open_earlier(name, os.O_RDWR, b"base") for _ in range(2)]
    here.catch_up()
    fds.append(os.open(f"{here}/{name}", os.O_RDWR))
    with ThreadPoolExecutor(3) as pool:
        for _ in range(10):
            byte = os.urandom(1)
            assert list(pool.map(os.pwrite, fds, [byte] * 3, range(3))) == [1] * 3
            assert [os.pread(fd, 3, 0) for fd in fds] == [byte * 3] * 3
            os.fsync(fds[0])


def test_overwrites_from_two_hosts_succeed_beside_earlier_writers(here, there, open_earlier, name):
    def write(fd):
        os.pwrite(fd, os.urandom(5000), 0)
        os.fsync(fd)

    def overwrite(mount):
        put(f"{mount}/{name}", os.urandom(5000))

    fds = open_earlier(name, os.O_RDWR, b"base"), os.open(f"{here}/{name}", os.O_RDWR)
    others = [fork(repeat, write, fd) for fd in fds]
    others += [fork(repeat, overwrite, mount) for mount in (here, there)]
    for _ in range(50):
        overwrite(here)
    assert all(map(is_running, others))


def test_a_removed_blob_retains_the_writes_of_an_earlier_descriptor(here, open_earlier):
    name = f"blobs/{uuid.uuid4()}"
    log, reader = open_earlier(name, APPEND, b"base"), os.open(f"{here}/{name}", os.O_RDONLY)
    os.write(log, b"+log")
    os.unlink(f"{here}/{name}")
    os.close(log)
    here.catch_up()
    assert os.pread(reader, 99, 0) == b"base+log"


def test_a_holder_that_has_moved_on_sees_its_own_overwrites(here, there, name):
    other, holder = (os.open(f"{here}/{name}", os.O_RDONLY) for _ in range(2))
    put(f"{there}/{name}", b"theirs")
    fcntl.flock(holder, fcntl.LOCK_EX)
    assert os.pread(holder, 99, 0) == b"theirs"
    for size in 20, 10, 30:
        put(f"{here}/{name}", body := os.urandom(size))
        assert (os.lseek(holder, 0, os.SEEK_END), os.pread(holder, 99, 0)) == (size, body)
    if name.startswith("keys/"):  # a test for the end must not find the rest of another value
        put(f"{here}/{name}", body := os.urandom(40))
        assert [os.pread(holder, 99, offset) for offset in (30, 30, 0)] == [b"", b"", body]
    os.close(os.open(f"{here}/{name}", os.O_WRONLY | os.O_TRUNC))  # not a replacement
    put(f"{here}/{name}", body, APPEND)
    assert os.pread(holder, 99, 0) == body
    put(f"{there}/{name}", b"followed")
    here.catch_up()
    assert [os.pread(fd, 9999, 0) for fd in (holder, other)] == [b"followed"] * 2


@pytest.mark.parametrize("size", [10, 2000])
def test_a_follower_beside_a_writer_gets_the_content_that_its_size_describes(here, there, name, size):
    with opened(f"{here}/{name}", APPEND) as log, opened(f"{here}/{name}", os.O_RDONLY) as fd:
        os.read(fd, 9999)
        put(f"{there}/{name}", body := os.urandom(size))
        here.catch_up()
        offset = 0 if os.fstat(fd).st_size < 1000 else 1000  # as in tail(1)
        os.pread(fd, 9999, offset)
        os.write(log, b"line")
        assert_same(os.pread(fd, 9999, offset), body[offset:] + b"line")
        assert os.path.samestat(os.fstat(fd), os.stat(f"{here}/{name}"))  # or tail -F starts again


@pytest.mark.parametrize("change", [APPEND, os.O_WRONLY, os.O_WRONLY | os.O_TRUNC])
@pytest.mark.parametrize("size", [0, 2, 5000])
def test_unsynced_writes_do_not_hide_other_hosts_changes(here, there, change, size):
    name = f"blobs/{uuid.uuid4()}"
    put(f"{here}/{name}", b"base")
    log, _ = (os.open(f"{here}/{name}", flags) for flags in (APPEND, os.O_RDONLY))
    there.catch_up()
    os.write(log, b"+line")
    put(f"{there}/{name}", os.urandom(size), change)
    there.catch_up()
    seen = get(f"{here}/{name}")
    os.fsync(log)
    assert_same(seen, get(f"{there}/{name}"))


def test_a_reader_retains_unsynced_writes_across_a_second_replacement(here, there, open_earlier):
    name = f"blobs/{uuid.uuid4()}"
    reader = open_earlier(name, os.O_RDONLY, b"first")
    fcntl.flock(reader, fcntl.LOCK_SH)
    os.write(open_busy(f"{here}/{name}", APPEND, b"+"), b"line")
    assert os.pread(reader, 99, 0) == b"first+line"
    put(f"{there}/{name}", b"second")
    os.mkdir(f"{here}/{name}.lock")
    assert os.pread(reader, 99, 0) == get(f"{here}/{name}")


def test_sendfile_sees_a_truncation_through_a_later_descriptor(here, open_earlier):
    name = f"blobs/{uuid.uuid4()}"
    earlier = open_earlier(name, os.O_RDWR, b"base")
    here.catch_up()
    assert send(earlier, 99, 0) == b"base"
    with opened(f"{here}/{name}", os.O_WRONLY | os.O_TRUNC):
        assert send(earlier, 99, 0) == b""


def test_an_earlier_reader_does_not_send_what_a_closed_descriptor_has_cut_off(here, there, name):
    with opened(f"{here}/{name}", os.O_RDONLY) as reader:
        put(f"{there}/{name}", b"base")
        os.fsync(reader)
        assert os.lseek(reader, 0, os.SEEK_END) == 4
        put(f"{here}/{name}", b"")
        assert send(reader, 99, 0) == b""


def test_a_file_has_shrunk_and_grown_since_its_pages_were_read(here, there, name):
    with opened(f"{here}/{name}", os.O_RDWR) as fd, opened(f"{here}/{name}", os.O_RDONLY) as reader:
        os.read(reader, 1)
        for size in 10, 500:
            os.truncate(f"{there}/{name}", size)
            here.catch_up()
            os.pread(fd, 1, 0)
        assert os.lseek(fd, 0, os.SEEK_END) == 500


@pytest.mark.parametrize("flags", [os.O_RDONLY, os.O_RDWR])
@pytest.mark.parametrize("suffix", ["", ".lock"])
def test_other_processes_do_not_disturb_the_holder(here, there, name, flags, suffix):
    others = [fork(repeat, os.fsync, os.open(here, os.O_RDONLY)),  # a barrier, like any lock
              fork(repeat, os.stat, f"{here}/{name}")]
    fd, lock = os.open(f"{here}/{name}", flags), os.open(f"{here}/{name}{suffix}", flags | os.O_CREAT)
    for size in (n * 7919 % 5000 for n in range(int(os.environ.get("TEST_STEPS") or 50))):
        os.truncate(f"{there}/{name}", size)
        fcntl.flock(lock, fcntl.LOCK_EX)
        assert os.lseek(fd, 0, os.SEEK_END) == size
        fcntl.flock(lock, fcntl.LOCK_UN)
    assert all(map(is_running, others))


@pytest.mark.parametrize("call", [lambda fd: os.pread(fd, 9, 0), lambda fd: send(fd, 9999, 0),
                                  lambda fd: os.lseek(fd, 0, os.SEEK_END)],
                         ids=["read", "sendfile", "seek"])
def test_a_reader_from_before_a_replacement_does_not_disturb_the_holder(here, there, name, call):
    reader = fork(repeat, call, os.open(f"{here}/{name}", os.O_RDONLY))
    fd = os.open(f"{here}/{name}", os.O_RDWR)
    put(f"{there}/{name}", os.urandom(2000))
    for size in range(2000, 2040):
        fcntl.flock(fd, fcntl.LOCK_EX)
        assert os.lseek(fd, 0, os.SEEK_END) == size
        os.write(fd, b".")
        fcntl.flock(fd, fcntl.LOCK_UN)
    assert is_running(reader)


def test_a_lock_leaves_other_readers_the_replaced_content(here, there, name):
    """As when a script is deployed while it waits for a lock on itself."""
    put(f"{here}/{name}", old := b"#!/bin/sh\n" + os.urandom(999))
    script, lock = (os.open(f"{here}/{name}", os.O_RDONLY) for _ in range(2))
    os.read(script, 9)
    put(f"{there}/{name}", b"new")
    fcntl.flock(lock, fcntl.LOCK_EX)
    assert [os.pread(fd, 9999, 1) for fd in (script, lock, script)] == [old[1:], b"ew", old[1:]]


def test_a_lock_waits_for_a_slow_refresh_without_losing_its_lease(sandbox, there, name):
    """A drop waits for each read of its file, and the size may wait for a node."""
    def job(fd):
        fcntl.flock(os.open(f"{mount}/{name}.lock", os.O_RDONLY), fcntl.LOCK_EX)
        assert send(fd, 9999, 1000) == b"more"
        os.pwrite(fd, b"fenced", 0)
        os.fsync(fd)

    mount = Mount(sandbox, there.node, "short-lease", "lease=2").start()
    dropper = mount.dropper
    with opened(f"{there}/{name}.lock", os.O_CREAT) as lock, opened(f"{mount}/{name}", os.O_RDWR) as fd:
        fcntl.flock(lock, fcntl.LOCK_EX)
        waiter = fork(job, fd)
        wait_for(lambda: "wait" in there.node.tally("lock", "list").out, "the job to queue")
        put(f"{there}/{name}", b"more", APPEND)
        os.kill(dropper, signal.SIGSTOP)
        try:
            fcntl.flock(lock, fcntl.LOCK_UN)
            time.sleep(3)  # the fault outlasts the lease
        finally:
            os.kill(dropper, signal.SIGCONT)
        join(waiter)


def test_a_kernel_that_does_not_raise_the_size_is_refused(sandbox, there):
    put(rule := sandbox.dir / "rule", b"store /dev/fuse eio")
    wrapper = ["env", f"LD_PRELOAD={BUILD}/tests/fault/inject.so", f"INJECT_FILE={rule}",
               f"ASAN_OPTIONS={os.environ.get('ASAN_OPTIONS', '')}:verify_asan_link_order=0"]
    mount = Mount(sandbox, there.node, "refused", wrapper=wrapper).launch()
    wait_for(lambda: mount.is_mounted() or mount.process.poll() is not None, "the start")
    assert not mount.is_mounted() and mount.wait() == 1
    assert "this kernel does not raise a file's size" in mount.log()
    rule.unlink()
    mount.start()


def test_without_a_cache_a_lock_covers_the_last_eight_open_files(sandbox, there, name):
    mount = Mount(sandbox, there.node, "uncached", "cache=none").start()
    fd = os.open(f"{mount}/{name}", os.O_RDWR)
    for number in range(7):
        put(f"{mount}/{name}.{number}", b"idle")
        os.open(f"{mount}/{name}.{number}", os.O_RDONLY)
    put(f"{there}/{name}", b"more", APPEND)
    os.mkdir(f"{mount}/{name}.lock")
    assert send(fd, 9999, 1000) == b"more"


@pytest.mark.parametrize("lock", LOCKS)
def test_sendfile_ends_where_a_locked_file_was_cut(here, there, name, lock):
    for number in range(5):
        put(f"{here}/{name}", os.urandom(20000))
        with opened(f"{here}/{name}", os.O_RDONLY) as fd:
            os.truncate(f"{there}/{name}", 5000)
            LOCKS[lock](fd, f"{here}/{name}.{number}")
            assert_same(send(fd, 1 << 20, 0), get(f"{there}/{name}"))


@pytest.mark.parametrize("flags", [os.O_RDONLY, os.O_RDWR])
def test_readahead_beyond_the_end_does_not_displace_it(sandbox, there, name, flags):
    mount = Mount(sandbox, there.node, "slow", wrapper=["env", "TEST_FORCED_WAITS=100"]).start()
    for size in range(1000, 400000, 33333):
        put(f"{mount}/{name}", body := os.urandom(600000))
        with opened(f"{mount}/{name}", flags) as fd:
            os.truncate(f"{there}/{name}", size)
            mount.catch_up()
            with open(os.memfd_create("copy"), "rb") as copy:
                while os.sendfile(copy.fileno(), fd, None, 1 << 20):
                    pass
                assert_same(os.pread(copy.fileno(), 1 << 20, 0), body[:size])


def test_a_shared_lock_does_not_disturb_the_other_holders(sandbox, there, name):
    def copy(fd, delay_s):
        time.sleep(delay_s)  # so that some are granted during another's READ
        fcntl.flock(fd, fcntl.LOCK_SH)
        return send(fd, 9999, 0)

    mount = Mount(sandbox, there.node, "slow", wrapper=["env", "TEST_FORCED_WAITS=100"]).start()
    with ThreadPoolExecutor(6) as pool:
        for size in range(400, 415):
            put(f"{mount}/{name}", body := os.urandom(20000))
            fds = [os.open(f"{mount}/{name}", os.O_RDONLY) for _ in range(6)]
            os.truncate(f"{there}/{name}", size)
            for got in list(pool.map(copy, fds, [n / 1000 for n in range(6)])):
                assert_same(got, body[:size])
            for fd in fds:
                os.close(fd)


def test_fstat_gives_the_kernel_what_an_earlier_descriptor_has_written(here, open_earlier, name):
    earlier = open_earlier(name, APPEND, b"new")
    fcntl.flock(earlier, fcntl.LOCK_EX)
    later = os.open(f"{here}/{name}", os.O_RDWR)
    os.write(earlier, b"er")
    assert send(later, os.fstat(later).st_size, 0) == b"newer"

# SPDX-License-Identifier: Apache-2.0
"""The mount survives a crash of its worker: open files and waiting callers continue, each
write is applied once, and losses are reported."""
import errno
import fcntl
import json
import multiprocessing
import os
import signal

import pytest

from tallytest import BUILD, run, wait_for
from tallytest.files import (APPEND, CREATE, assert_same, fails, fork, get, is_running, join,
                             outcome, put)
from tallytest.mount import CAN_RESEND, Mount


def test_changes_during_the_crash_are_visible_and_the_name_never_disappears(mount):
    os.chdir(f"{mount}/keys")
    put("replaced", b"old")
    put("held", b"old")
    fd = os.open("held", os.O_RDONLY)
    assert get("replaced") == b"old" and os.fstat(fd).st_size == 3
    with mount.paused():
        mount.node.api.post("set", {"key": "held", "value": "longer"})
        mount.node.api.post("set", {"key": "replaced.new", "value": "newer"})
        mount.node.api.post("fs/rename?from=replaced.new&to=replaced")
        mount.crash_worker()
    mount.wait_for_log("worker crashed")
    wait_for(lambda: os.stat("replaced").st_size != 3, "the replacement")
    assert os.stat("replaced").st_size == 5
    wait_for(lambda: os.fstat(fd).st_size == 6, "the new size")  # this involves no lookup


def test_working_directories_offsets_watches_and_topics_continue(mount):
    content = os.urandom(900000)
    put(f"{mount}/keys/big", content)
    os.makedirs(f"{mount}/keys/dir/sub")
    os.chdir(f"{mount}/keys/dir/sub")
    put(f"{mount}/events/topic", b"1\n2\n3\n")
    with (open(f"{mount}/keys/big", "rb", 0) as big, open(f"{mount}/watch/dir", "rb") as watch,
          open(f"{mount}/events/topic", "rb", 0) as topic):
        head = big.read(100000)
        assert topic.read(2) == b"1\n"
        put("file", b"2")
        mount.crash_worker()
        put(f"{mount}/events/topic", b"4\n5\n")
        assert topic.read() == b"2\n3\n4\n5\n"
        assert get("file") == b"2"
        assert_same(head + big.read(), content)
        assert json.loads(watch.readline())["key"] == "dir/sub/file"


def test_the_close_barrier_and_recovery_need_no_custom_io_of_libfuse(sandbox, node):
    wrapper = ["env", f"LD_PRELOAD={BUILD}/tests/fault/inject.so",
               f"ASAN_OPTIONS={os.environ.get('ASAN_OPTIONS', '')}:verify_asan_link_order=0"]
    mount = Mount(sandbox, node, "mount", wrapper=wrapper).start()
    key = f"{mount}/keys/key"
    for _ in range(20):
        put(key, b"old")
        os.close(os.open(key, os.O_WRONLY | os.O_TRUNC))
        assert get(key) == b""
    put(key, b"new")
    mount.crash_worker()
    assert get(key) == b"new"


@pytest.mark.skipif(not CAN_RESEND, reason="pending requests fail before Linux 6.9; see poison.sh")
def test_concurrent_appends_are_applied_exactly_once(mount):
    def append(path):
        lines = b""
        while not lines or not stop.is_set():
            put(path, line := b"%d\n" % len(lines), APPEND)
            lines += line
        assert_same(get(path), lines)

    def wait_for_appends():
        goal = len(mount.stored("keys", "log.0") or b"") + 20
        wait_for(lambda: len(mount.stored("keys", "log.0") or b"") > goal
                 or not is_running(writers[0]), "more lines")

    stop = multiprocessing.Event()
    writers = [fork(append, f"{mount}/keys/log.{i}") for i in range(4)]
    for _ in range(2):
        wait_for_appends()
        mount.crash_worker()
    wait_for_appends()
    stop.set()
    join(*writers)


def test_locks_and_buffered_writes_are_reported_lost_but_values_lose_nothing(sandbox, node):
    mount = Mount(sandbox, node, "mount", "lease=300").start()  # outlasts the wait below
    value = os.open(f"{mount}/keys/value", CREATE)
    for _ in range(3):
        os.write(value, bytes(131072))
    blob = os.open(f"{mount}/blobs/buffered", os.O_WRONLY | os.O_CREAT)
    locked = os.open(f"{mount}/keys/locked", os.O_RDWR | os.O_CREAT)
    os.write(locked, b"x")
    fcntl.flock(locked, fcntl.LOCK_EX)
    os.write(blob, b"buffered")
    mount.crash_worker()
    wait_for(lambda: not mount.locks("locked", granted=True), "the release")
    fails(errno.ENOLCK, os.pread, locked, 1, 0)
    fails(errno.ENOLCK, os.write, value, b"covered by the lost lock")
    fcntl.flock(locked, fcntl.LOCK_UN)
    os.write(value, b"end")
    os.close(value)
    error = outcome(os.close, blob)
    # The timer may have committed it before the crash.
    assert error == "EIO" or (not error and mount.stored("blobs", "buffered") == b"buffered")
    assert_same(mount.stored("keys", "value"), bytes(3 * 131072) + b"end")
    run("flock", "-n", f"{mount}/keys/locked", "true")
    put(f"{mount}/blobs/buffered", b"new")


def test_supervisor_unmounts_and_exits_after_repeated_crashes(mount):
    def gives_up():  # by then it has no worker, but a sanitizer may have started a child
        return "too many crashes" in mount.log()

    put(f"{mount}/keys/value", b"1")
    while not gives_up():
        os.kill(worker := mount.worker, signal.SIGKILL)
        wait_for(lambda: set(mount.workers()) - {worker} or gives_up(), "a new worker")
    mount.wait()
    assert not mount.is_mounted()

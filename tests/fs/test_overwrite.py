# SPDX-License-Identifier: Apache-2.0
"""Another host's overwrite happens in place, unless a reader still needs the old content."""
import contextlib
import ctypes
import fcntl
import itertools
import mmap
import os
import select
import subprocess
import sys
import time

import pytest

from tallytest import DEADLINE_S, run, wait_for
from tallytest.files import APPEND, CREATE, assert_same, get, opened, put, wait_for_content
from tallytest.mount import CAN_RESEND, Mount

SMALL, LARGE = 40, 900_000
FOLLOWERS = {
    "tail": ["tail", "-s0.05", "-f"],
    "tail_name": ["tail", "-s0.05", "-F"],
    "tail_nothing": ["tail", "-s0.05", "-n0", "-f"],
    "tail_nothing_name": ["tail", "-s0.05", "-n0", "-F"],
    "tail_all": ["tail", "-s0.05", "-n+1", "-f"],
    "busybox": ["busybox", "tail", "-f"],
}
REWINDER = """import os, sys, time
file = open(sys.argv[1], "rb", buffering=0)
while True:
    file.seek(0)
    print(file.read().splitlines()[-1].decode(), flush=True)
    time.sleep(0.02)"""
names = (f"file{n}" for n in itertools.count())


@pytest.fixture(scope="module")
def uncached(module_sandbox, shared_node):
    return Mount(module_sandbox, shared_node, "uncached", "cache=none").start()


def text(size, word=b"old"):
    return (word + b"\n") * (size // (len(word) + 1))


class File:
    """A file that is read here, and written there."""

    def __init__(self, here, there, space, content, is_cached=False):
        name = f"{space}/{next(names)}"
        self.mount, self.path, self.far = here, f"{here}/{name}", f"{there}/{name}"
        put(self.far, content)
        here.catch_up()
        if is_cached:
            assert_same(get(self.path), content)

    def overwrite(self, content):
        put(self.far, content)
        self.mount.catch_up()


@contextlib.contextmanager
def running(*command, **options):
    with subprocess.Popen(command, stdout=subprocess.PIPE, stderr=subprocess.DEVNULL, bufsize=0,
                          **options) as process:
        try:
            yield process
        finally:
            process.kill()


def wait_for_line(process, line):
    seen, until = b"", time.monotonic() + DEADLINE_S
    while not seen.endswith(line):
        assert time.monotonic() < until, f"no {line} in {seen[-99:]}"
        assert select.select([process.stdout], [], [], DEADLINE_S)[0], f"no {line} in {seen[-99:]}"
        seen = seen[-99:] + process.stdout.read(1 << 20)


def has_position(process, path, position):
    fds = f"/proc/{process.pid}/fd"
    with contextlib.suppress(FileNotFoundError):
        return any(get(f"{fds}info/{fd}").split()[1] == b"%d" % position
                   for fd in os.listdir(fds) if os.readlink(f"{fds}/{fd}") == path)
    return False


@pytest.mark.parametrize("size, is_cached, mode",
                         [(SMALL, False, 0o644), (SMALL, True, 0o755), (LARGE, True, 0o644)])
@pytest.mark.parametrize("follower", FOLLOWERS)
def test_tail_follows_each_run_of_a_job(here, there, space, follower, size, is_cached, mode):
    file = File(here, there, space, text(size - 4) + b"end\n", is_cached)
    os.chmod(file.path, mode)
    inode = os.stat(file.path).st_ino
    with running(*FOLLOWERS[follower], file.path) as tail:
        if "-n0" in FOLLOWERS[follower]:
            wait_for(lambda: has_position(tail, file.path, size), "tail to reach the end")
        else:
            wait_for_line(tail, b"end\n")
        for word in b"second", b"third":
            put(file.far, b"go\n")
            wait_for_line(tail, b"go\n")
            put(file.far, word + b"\n", APPEND)
            wait_for_line(tail, word + b"\n")
        assert os.stat(file.path).st_ino == inode  # or tail -F would print it all again


@pytest.mark.parametrize("size", [SMALL, LARGE])
def test_tail_catches_up_when_a_copy_has_finished(here, there, space, size):
    file = File(here, there, space, text(size))
    with running(*FOLLOWERS["tail"], file.path) as tail:
        wait_for_line(tail, b"old\n")
        with opened(file.path, os.O_RDONLY) as fd:
            first = os.read(fd, 4)
            put(file.far, b"go\n")
            wait_for_content(file.path, b"go\n")
            if (space, size) != ("blobs", SMALL):
                assert_same(first + os.read(fd, size), text(size))
        wait_for_line(tail, b"go\n")


@pytest.mark.parametrize("cache", ["cold", "warm", "none"])
@pytest.mark.parametrize("size", [SMALL, LARGE])
def test_a_service_that_rewinds_sees_each_overwrite(here, uncached, there, space, size, cache):
    file = File(uncached if cache == "none" else here, there, space, text(size), cache == "warm")
    with running(sys.executable, "-ISc", REWINDER, file.path) as service:
        wait_for_line(service, b"old\n")
        for word in b"longer", b"new":
            put(file.far, text(size, word))
            wait_for_line(service, word + b"\n")


@pytest.mark.parametrize("lock", ["flock", "mkdir", "sync"])
@pytest.mark.parametrize("host", ["here", "uncached"])
def test_an_unread_input_moves_on_at_a_lock(request, there, space, host, lock):
    here = request.getfixturevalue(host)
    with contextlib.ExitStack() as stack:
        inputs = []
        for size, is_cached in [(SMALL, False), (SMALL, True), (LARGE, False), (LARGE, True)] * 3:
            file = File(here, there, space, text(size), is_cached)
            inputs += [(file, size + 99, stack.enter_context(opened(file.path, os.O_RDONLY)))]
        for file, size, _ in inputs:
            put(file.far, text(size, b"newer"))
        run(lock, here if lock == "sync" else f"{here}/keys/{next(names)}",
            *["true"] * (lock == "flock"))
        for _, size, fd in inputs:
            assert_same(os.read(fd, 2 * size), text(size, b"newer"))


def test_an_input_that_was_opened_during_an_overwrite_moves_on_at_a_lock(here, there):
    file = File(here, there, "keys", b"old")
    with opened(file.path, CREATE) as writer, opened(file.path, os.O_RDONLY) as reader:
        os.write(writer, b"newer")
        here.catch_up()
        assert os.read(reader, 9) == b"newer"


@pytest.mark.parametrize("is_cached", [False, True])
@pytest.mark.parametrize("how", ["read", "sendfile", "mmap", "trailer"])
def test_a_reader_in_the_middle_survives_overwrites_and_locks(here, there, space, how, is_cached):
    old = os.urandom(LARGE)
    file = File(here, there, space, old, is_cached)
    with (opened(file.path, os.O_RDONLY) as fd, open(os.memfd_create("copy"), "rb") as copy,
          mmap.mmap(fd, 0, mmap.MAP_PRIVATE, mmap.PROT_READ) as mapped):
        if how == "trailer":  # as for a Zip archive
            assert os.pread(fd, 9, LARGE - 9) == old[-9:]
        if how == "sendfile":
            os.sendfile(copy.fileno(), fd, 0, 9)
        else:
            assert (mapped[:9] if how == "mmap" else os.read(fd, 9)) == old[:9]
        for new in b"short", text(LARGE + 999):
            file.overwrite(new)
            assert_same(get(file.path), new)
            assert os.fstat(fd).st_size == LARGE
        assert_same(mapped[9:] if how == "mmap" else os.pread(fd, LARGE, 9), old[9:])
        fcntl.flock(fd, fcntl.LOCK_SH)
        assert_same(os.pread(fd, 2 * LARGE, 0), new)


@pytest.mark.parametrize("steps", [1, 2])
def test_a_reader_that_works_backwards_does_not_start_again(here, there, steps):
    """tail(1) and tac(1) do that. The overwrite comes after this many of their reads."""
    old, block = os.urandom(LARGE), 8192
    file = File(here, there, "keys", old)
    with opened(file.path, os.O_RDONLY) as fd:
        for step, offset in enumerate([LARGE - block, block, 0, 0]):
            if step == steps:
                file.overwrite(b"new")
            assert_same(os.pread(fd, block, offset), old[offset:offset + block])
        assert_same(os.pread(fd, LARGE, block), old[block:])
        assert os.pread(fd, block, 0) == b"new"


@pytest.mark.parametrize("is_cached", [False, True])
@pytest.mark.parametrize("first_line, mode", [(b"#!/bin/sh\n", 0o644), (b"", 0o755)])
def test_a_small_script_survives(here, there, space, first_line, mode, is_cached):
    file = File(here, there, space, first_line + b"echo started; read _\necho ended\n", is_cached)
    os.chmod(file.path, mode)
    with running("bash", file.path, stdin=subprocess.PIPE) as script:
        wait_for_line(script, b"started\n")
        file.overwrite(b"exit 1;" * 99)
        assert script.communicate(b"\n")[0] == b"ended\n" and script.returncode == 0


def test_a_watch_and_the_inode_outlast_overwrites(here, there, space):
    in_close_write = 8
    file, libc = File(here, there, space, b"old", True), ctypes.CDLL(None)
    with open(libc.inotify_init(), "rb", buffering=0) as events:
        assert libc.inotify_add_watch(events.fileno(), file.path.encode(), in_close_write) >= 0
        for content in b"longer", b"new":
            file.overwrite(content)
            assert run("busybox", "cat", file.path).stdout == content
            put(file.path, b"own")
            assert select.select([events], [], [], DEADLINE_S)[0]
            events.read(4096)


def test_descriptors_of_two_generations_share_a_removed_file(here, there, space):
    file = File(here, there, space, text(LARGE))
    with opened(file.path, os.O_RDONLY) as reader:
        os.read(reader, 9)
        file.overwrite(b"new.")
        with (opened(f"/proc/self/fd/{reader}", os.O_RDWR) as old,
              opened(file.path, os.O_RDWR) as new):
            os.unlink(file.path)
            os.pwrite(old, b"O", 0)
            os.pwrite(new, b"N+", 3)
            assert os.pread(old, 9, 0) == os.pread(new, 9, 0) == b"OewN+"


@pytest.mark.skipif(not CAN_RESEND, reason="needs Linux 6.9")
def test_a_restarted_worker_remembers_who_has_finished(mount):
    put(path := f"{mount}/keys/followed", b"the old value\n")
    with opened(path, os.O_RDONLY) as fd:
        assert os.read(fd, 99) and not os.read(fd, 99)
        mount.crash_worker()
        inode = os.stat(path).st_ino
        mount.node.tally("set", "followed", "new")
        wait_for(lambda: os.fstat(fd).st_size == 3, "the overwrite")
        assert os.stat(path).st_ino == inode

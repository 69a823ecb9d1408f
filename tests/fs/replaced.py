# SPDX-License-Identifier: Apache-2.0
"""replaced.py NEAR OTHER FAR: calls on a name that is constantly replaced by
rename. FAR is a mount with a slow connection."""
import contextlib
import errno
import itertools
import os
import sys
import time

from helpers import equal, join, put, run_tests, spawn, wait

near, other, far = sys.argv[1:]
SECONDS = 10 if os.environ.get("TEST_FULL") == "1" else 1
NOBODY = 65534


def version(i):
    """Return content whose first byte determines the rest."""
    return bytes([i % 256]) * (1000 + i % 256 * 10)


def make_file(path, i):
    put(path, version(i))
    os.chmod(path, 0o644 if i % 2 else 0o444)


def read(path):
    with open(path, "rb") as f:
        data = f.read()
    equal(data, version(data[0]))


def unprivileged(call):
    def run(path):
        if os.getuid() == 0:
            os.setgroups([])
            os.setgid(NOBODY)
            os.setuid(NOBODY)
        call(path)

    return run


def repeat(call, path):
    until = time.monotonic() + SECONDS
    call(path)
    while time.monotonic() < until:
        call(path)


def race(name, make, writers, callers, calls):
    """Repeat calls on name in the mount callers, while the mounts in writers
    replace it with the results of make(path, serial number)."""
    stop, stopper = os.pipe2(os.O_NONBLOCK)

    def replace(mount, temporary):
        os.close(stopper)
        for i in itertools.count():
            make(temporary, i)
            os.rename(temporary, f"{mount}/{name}")
            with contextlib.suppress(BlockingIOError):
                return os.read(stop, 1)

    make(f"{near}/{name}", 1)
    wait(name, lambda: os.path.lexists(f"{callers}/{name}"))
    replacers = [spawn(replace, m, f"{m}/{name}.{i}") for i, m in enumerate(writers)]
    try:
        join(*[spawn(repeat, call, f"{callers}/{name}") for call in calls])
    finally:
        os.close(stopper)
        join(*replacers)


READERS = [read, read, unprivileged(read), os.stat, os.listxattr]


def test_same_mount(space):
    race(f"{space}/same", make_file, [near, near], near, READERS + [os.utime])


def test_other_mount(space):
    race(f"{space}/other", make_file, [other, other], near, READERS + [os.utime])


def test_slow_reader(space):
    race(f"{space}/slow", make_file, [near, other], far, READERS + [os.utime])


def test_slow_writer(space):
    def update(path):
        os.close(os.open(path, os.O_RDWR))

    race(f"{space}/updated", lambda path, i: put(path, version(i)), [near, other], far,
         [update, read])


def test_hard_link(space):
    def link(path):
        os.link(path, f"{path}.link")
        read(f"{path}.link")
        os.unlink(f"{path}.link")

    race(f"{space}/linked", make_file, [other, other], near, [link])


def test_link():
    race("keys/link", lambda path, i: os.symlink("target", path), [near, other], far,
         [lambda path: equal(os.readlink(path), "target"), os.lstat])


# The kernel has checked the mode of one file, and the mount opens a later one.
def test_private_successor(space):
    def make(path, i):
        fd = os.open(path, os.O_WRONLY | os.O_CREAT | os.O_EXCL, 0o644 if i % 2 else 0o600)
        os.write(fd, b"public" if i % 2 else b"secret")
        os.close(fd)

    def read_public(path):
        try:
            with open(path, "rb") as f:
                equal(f.read(), b"public")
        except OSError as e:
            equal(e.errno, errno.EACCES)

    if os.getuid() == 0:
        race(f"{space}/private", make, [near, other], far,
             [unprivileged(read_public), unprivileged(read_public), os.stat])


def test_private_successor_is_not_changed(space):
    def make(path, i):
        if i % 2 and path != f"{near}/{name}":  # the name has a private file
            time.sleep(0.005)
            equal(os.listxattr(f"{other}/{name}"), ["user.token"])
            equal(os.stat(f"{other}/{name}").st_size, 6)
        put(path, b"public" if i % 2 else b"secret")
        os.chmod(path, 0o666 if i % 2 else 0o600)
        if i % 2 == 0:
            os.setxattr(path, "user.token", b"secret")

    def refusable(call):
        def run(path):
            with contextlib.suppress(OSError):
                call(path)

        return unprivileged(run)

    def read_token(path):
        assert os.getxattr(path, "user.token") != b"secret"

    def plant(path):
        os.setxattr(path, "user.planted", b"1")

    name = f"{space}/guarded"
    if os.getuid() == 0:
        race(name, make, [other], near,
             [refusable(read_token), refusable(plant), refusable(plant),
              refusable(lambda path: os.truncate(path, 0)), os.stat])


def test_descriptor_of_a_file_overwritten_during_open(space):
    def overwrite(_):
        put(f"{other}/{space}/overwritten", version(1))

    def describe(path):
        with open(path, "rb", buffering=0) as f:
            os.fstat(f.fileno())

    path = f"{near}/{space}/overwritten"
    put(path, version(1))
    wait(path, lambda: os.path.exists(f"{other}/{space}/overwritten"))
    join(*[spawn(repeat, call, path) for call in [overwrite] * 3 + [describe] * 5])


run_tests(globals(), "keys", "blobs")

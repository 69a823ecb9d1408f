# SPDX-License-Identifier: Apache-2.0
"""Every call succeeds on a name that is constantly replaced by rename."""
import contextlib
import errno
import itertools
import os
import time

import pytest

from tallytest import FULL, wait_for
from tallytest.files import NOBODY, become, fork, join, put
from tallytest.mount import Mount, start_proxy

SECONDS = 10 if FULL else 0.5


@pytest.fixture(scope="module")
def near(module_sandbox, shared_node):
    return Mount(module_sandbox, shared_node, "near", "allow_other").start()


@pytest.fixture(scope="module")
def far(module_sandbox, shared_node):
    """A mount whose connection is slower than the replacements."""
    proxy = start_proxy(module_sandbox, shared_node, PROXY_DELAY_MS=20)
    return Mount(module_sandbox, shared_node, "far", "allow_other", url=proxy).start()


def version(i):
    """Return content whose first byte determines the rest."""
    return bytes([i % 256]) * (1000 + i % 256 * 10)


def make_file(path, i):
    put(path, version(i))
    os.chmod(path, 0o644 if i % 2 else 0o444)


def read(path):
    with open(path, "rb") as f:
        data = f.read()
    assert data == version(data[0])


def unprivileged(call):
    def run(path):
        if os.getuid() == 0:
            become(NOBODY)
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

    make(f"{writers[0]}/{name}", 1)
    wait_for(lambda: os.path.lexists(f"{callers}/{name}"), name)
    replacers = [fork(replace, m, f"{m}/{name}.{i}") for i, m in enumerate(writers)]
    try:
        join(*[fork(repeat, call, f"{callers}/{name}") for call in calls])
    finally:
        os.close(stopper)
        join(*replacers)


READERS = [read, read, unprivileged(read), os.stat, os.listxattr]


def test_readable_while_the_same_mount_replaces_it(near, space):
    race(f"{space}/same", make_file, [near, near], near, READERS + [os.utime])


def test_readable_while_another_mount_replaces_it(near, there, space):
    race(f"{space}/other", make_file, [there, there], near, READERS + [os.utime])


def test_readable_through_a_slow_connection(near, there, far, space):
    race(f"{space}/slow", make_file, [near, there], far, READERS + [os.utime])


def test_writable_through_a_slow_connection(near, there, far, space):
    def update(path):
        os.close(os.open(path, os.O_RDWR))

    race(f"{space}/updated", lambda path, i: put(path, version(i)), [near, there], far,
         [update, read])


def test_hard_link_can_be_made(near, there, space):
    def link(path):
        os.link(path, f"{path}.link")
        read(f"{path}.link")
        os.unlink(f"{path}.link")

    race(f"{space}/linked", make_file, [there, there], near, [link])


def test_symbolic_link_is_readable(near, there, far):
    def read_link(path):
        assert os.readlink(path) == "target"

    race("keys/link", lambda path, i: os.symlink("target", path), [near, there], far,
         [read_link, os.lstat])


# The kernel has checked the mode of one file, and the mount opens a later one.
@pytest.mark.root
def test_private_replacement_is_not_read(near, there, far, space):
    def make(path, i):
        fd = os.open(path, os.O_WRONLY | os.O_CREAT | os.O_EXCL, 0o644 if i % 2 else 0o600)
        os.write(fd, b"public" if i % 2 else b"secret")
        os.close(fd)

    def read_public(path):
        try:
            with open(path, "rb") as f:
                assert f.read() == b"public"
        except OSError as e:
            assert e.errno == errno.EACCES

    race(f"{space}/private", make, [near, there], far,
         [unprivileged(read_public), unprivileged(read_public), os.stat])


@pytest.mark.root
def test_private_replacement_is_not_changed(near, there, space):
    def make(path, i):
        if i % 2 and path != f"{there}/{name}":  # the name has a private file
            time.sleep(0.005)
            assert os.listxattr(f"{there}/{name}") == ["user.token"]
            assert os.stat(f"{there}/{name}").st_size == 6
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
    race(name, make, [there], near,
         [refusable(read_token), refusable(plant), refusable(plant),
          refusable(lambda path: os.truncate(path, 0)), os.stat])


def test_descriptor_of_a_file_overwritten_during_open(near, there, space):
    def overwrite(_):
        put(f"{there}/{space}/overwritten", version(1))

    def describe(path):
        with open(path, "rb", buffering=0) as f:
            os.fstat(f.fileno())

    path = f"{near}/{space}/overwritten"
    put(path, version(1))
    wait_for(lambda: os.path.exists(f"{there}/{space}/overwritten"), path)
    join(*[fork(repeat, call, path) for call in [overwrite] * 3 + [describe] * 5])

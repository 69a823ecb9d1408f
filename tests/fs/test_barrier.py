# SPDX-License-Identifier: Apache-2.0
"""After taking a lock in any way, a process sees all earlier changes, even if its mount's
change feed is late."""
import fcntl
import os
import select

import pytest

from tallytest import DEADLINE_S
from tallytest.files import get, opened, put
from tallytest.mount import Mount, start_proxy


@pytest.fixture(scope="module")
def here(module_sandbox, shared_node):
    """A mount whose change feed is late."""
    proxy = start_proxy(module_sandbox, shared_node, PROXY_FEED_DELAY_MS=100)
    return Mount(module_sandbox, shared_node, "here", source=proxy).start().wait_until_caching()


def ways_to_lock(top):
    with opened(f"{top}/lock", os.O_RDWR | os.O_CREAT) as fd:
        for lock in fcntl.flock, fcntl.lockf:
            yield lambda: lock(fd, fcntl.LOCK_EX)
            lock(fd, fcntl.LOCK_UN)
    yield lambda: os.close(os.open(f"{top}/excl", os.O_WRONLY | os.O_CREAT | os.O_EXCL))
    yield lambda: os.mkdir(f"{top}/mkdir")
    yield lambda: os.symlink("holder", f"{top}/symlink")
    yield lambda: os.link(f"{top}/excl", f"{top}/link")


@pytest.mark.parametrize("lock_space", ["keys", "blobs"])
def test_lock_is_a_barrier(here, there, lock_space):
    top = f"{here}/{lock_space}"
    names = [f"{space}/open-{lock_space}" for space in ("keys", "blobs", "cache")]
    for name in names:
        put(f"{here}/{name}", b"." * 16384)
    put(f"{here}/keys/count", b"")
    put(f"{here}/blobs/dirty", b"..")
    readers = [os.open(f"{here}/{name}", os.O_RDONLY) for name in names]
    for n, lock in enumerate(ways_to_lock(top)):
        new = b"%d" % n
        get(f"{here}/keys/count")
        dirty = os.open(f"{here}/blobs/dirty", os.O_RDWR)
        os.pwrite(dirty, new, 0)
        for fd in readers:
            os.pread(fd, 1, 8192)
        for name, offset in [(name, 8192) for name in names] + [("blobs/dirty", 1)]:
            with opened(f"{there}/{name}", os.O_WRONLY) as fd:
                os.pwrite(fd, new, offset)
        put(f"{there}/keys/count", new)
        lock()
        assert get(f"{here}/keys/count") == new
        assert [os.pread(fd, 1, 8192) for fd in readers] == [new] * len(readers)
        assert os.pread(dirty, 2, 0) == new + new
        os.close(dirty)


# Otherwise a script that waits for a value would read the old one, and then wait for ever.
@pytest.mark.parametrize("moment", ["before the open", "after the open"])
def test_watch_is_a_barrier(here, there, moment):
    put(f"{here}/keys/state", b"starting")
    here.catch_up()
    assert get(f"{here}/keys/state") == b"starting"
    if moment == "before the open":
        put(f"{there}/keys/state", b"ready")
    with opened(f"{here}/watch/state", os.O_RDONLY) as watch:
        if moment == "after the open":
            put(f"{there}/keys/state", b"ready")
        # A watch begins at the node's last commit, so it may report an earlier write too.
        while get(f"{here}/keys/state") != b"ready":
            assert select.select([watch], [], [], DEADLINE_S)[0], "the value is stale"
            assert b'"state"' in os.read(watch, 4096)


# After locking, programs check that the name still leads to the locked file.
def test_name_of_an_open_file_is_current_after_a_lock(here, there, space):
    path, far = f"{here}/{space}/pid", f"{there}/{space}/pid"
    put(path, b"1")
    with opened(path, os.O_RDONLY) as fd, opened(f"{path}.lock", os.O_CREAT) as other:
        put(far, b"22")
        fcntl.flock(other, fcntl.LOCK_EX)
        assert (os.stat(path).st_size, os.fstat(fd).st_size) == (2, 1)
    put(f"{path}.2", b"")
    with opened(f"{path}.2", os.O_RDWR) as fd:
        os.unlink(f"{far}.2")
        fcntl.flock(fd, fcntl.LOCK_EX)
        assert (os.path.exists(f"{path}.2"), os.fstat(fd).st_nlink) == (False, 0)
    for n, change in enumerate([lambda p: os.chmod(p, 0o700), lambda p: os.utime(p, (1, 1))]):
        put(f"{path}.old{n}", b"")
        put(f"{far}.new", b"")
        before = os.stat(f"{far}.new")
        with opened(f"{path}.old{n}", os.O_RDONLY):
            os.rename(f"{far}.new", f"{far}.old{n}")
            os.mkdir(f"{path}.lock{n}")
            change(f"{path}.old{n}")
        after = os.stat(f"{path}.old{n}")
        assert (after.st_mode, after.st_mtime) != (before.st_mode, before.st_mtime)


def test_lock_reveals_a_change_that_keeps_size_and_time(here, there, space):
    path, far = f"{here}/{space}/dated", f"{there}/{space}/dated"
    put(far, b"old")
    os.utime(far, (1, 1))
    os.mkdir(f"{path}.lock1")
    with opened(path, os.O_RDONLY) as fd:
        assert os.pread(fd, 9, 0) == b"old"
        with opened(far, os.O_WRONLY) as writer:
            os.write(writer, b"new")
        os.utime(far, (1, 1))
        os.mkdir(f"{path}.lock2")
        assert os.pread(fd, 9, 0) == b"new"

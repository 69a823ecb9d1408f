# SPDX-License-Identifier: Apache-2.0
"""After taking a lock in any way, a process sees all earlier changes, even if its mount's
change feed is late."""
import fcntl
import os
import select
import uuid
from concurrent.futures import ThreadPoolExecutor

import pytest

from tallytest import DEADLINE_S, wait_for
from tallytest.client import acting_as
from tallytest.files import APPEND, get, opened, outcome, put
from tallytest.mount import Mount, start_proxy


@pytest.fixture(scope="module")
def here(module_sandbox, shared_node):
    """A mount whose change feed is late."""
    proxy = start_proxy(module_sandbox, shared_node, PROXY_FEED_DELAY_MS=100)
    options = ["allow_other"] if os.geteuid() == 0 else []
    mount = Mount(module_sandbox, shared_node, "here", *options, url=proxy)
    return mount.start().wait_until_caching()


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
        assert (os.stat(path).st_size, os.fstat(fd).st_size) == (2, 2)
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


# After many barriers elsewhere, a namespace is idle, and catches up only when it is used.
@pytest.mark.parametrize("barriers", [0, 12])
@pytest.mark.parametrize("space", ["keys", "blobs", "cache"])
def test_attributes_are_current_after_a_lock_elsewhere(here, there, space, barriers):
    name = f"{space}/elsewhere-{barriers}"
    lock = f"{here}/{'blobs' if space == 'keys' else 'keys'}/lock-{space}-{barriers}"
    put(f"{here}/{name}", b"")
    here.catch_up()
    with opened(f"{here}/{name}", os.O_PATH) as fd:
        os.fstat(fd)
        for n in range(barriers):
            os.mkdir(f"{lock}-{n}")
        os.utime(f"{there}/{name}", (1, 1))
        os.mkdir(lock)
        assert os.fstat(fd).st_mtime == 1


@pytest.mark.parametrize("moved", [None, "link", "dir", "dir/file"])
def test_opening_a_blob_needs_no_lock(here, there, moved):
    def publish(directory, content):
        os.makedirs(f"{far}/{directory}", exist_ok=True)
        put(f"{far}/{directory}/file", content)
        if not os.path.lexists(f"{far}/link"):
            os.symlink(directory, f"{far}/link")

    near, far = (f"{m}/blobs/moved-{os.path.basename(str(moved))}" for m in (here, there))
    publish("dir", b"old")
    here.catch_up()
    assert get(f"{near}/link/file") == b"old"
    if moved:
        os.rename(f"{far}/{moved}", f"{far}/previous")
    publish("next" if moved == "link" else "dir", b"newer")
    assert get(f"{near}/link/file") == b"newer"


@pytest.mark.parametrize("is_own", [True, False], ids=["own", "remote"])
def test_path_descriptor_follows_a_replaced_blob_without_the_feed(here, there, is_own):
    name, changer = f"blobs/place-{is_own}", here if is_own else there
    put(f"{here}/{name}", b"old")
    put(f"{changer}/{name}.new", b"newer")
    here.catch_up()
    with opened(f"{here}/{name}", os.O_PATH) as fd:
        os.rename(f"{changer}/{name}.new", f"{changer}/{name}")
        assert get(f"/proc/self/fd/{fd}") == b"newer"


@pytest.mark.parametrize("space", ["keys", "cache"])
def test_expiry_needs_no_feed(here, there, space):
    def is_shown():
        return [os.path.exists(f"{here}/{space}/brief"), "brief" in os.listdir(f"{here}/{space}")]

    put(f"{there}/{space}/brief", b"1")
    os.setxattr(f"{there}/{space}/brief", "user.tally.ttl", b"1")
    here.catch_up()
    wait_for(lambda: is_shown() and here.stored(space, "brief") is None, "the expiry")
    assert is_shown() == [False, False]


@pytest.mark.root
@pytest.mark.parametrize("space", ["keys", "blobs", "cache"])
def test_a_cached_mode_gives_no_access_to_newer_data(module_sandbox, here, there, space):
    module_sandbox.dir.chmod(0o755)
    near, far = (f"{mount}/{space}/closed" for mount in (here, there))
    put(far, b"public")
    here.catch_up()
    with acting_as(1234, []):
        assert get(near) == b"public"
    os.chmod(far, 0o600)
    put(far, b"secret", APPEND)
    with acting_as(1234, []):
        assert outcome(get, near) in (b"public", "EACCES")


@pytest.mark.parametrize("space", ["keys", "blobs"])
def test_a_creator_can_restore_a_mode_that_another_host_has_changed(here, there, space):
    name = f"{space}/restored-mode"
    with opened(f"{here}/{name}", os.O_WRONLY | os.O_CREAT | os.O_EXCL, 0o600) as fd:
        there.catch_up()
        os.chmod(f"{there}/{name}", 0o666)
        here.catch_up()
        os.fchmod(fd, 0o600)
    there.catch_up()
    assert os.stat(f"{there}/{name}").st_mode & 0o777 == 0o600


@pytest.fixture(params=["file", "directory", "directory elsewhere"])
def rotated(request, here, there, space):
    """The old and new path of a file whose move has yet to reach `here`, with content "old"."""
    # A refusal has its name verified for a while in every directory, so use new names.
    unique = uuid.uuid4().hex
    directory, attic = f"{space}/dir-{unique}", f"{space}/attic-{unique}"
    path = f"{directory}/{unique}"
    old, new = {"file": (path, f"{path}.1"), "directory": (directory, f"{directory}.1"),
                "directory elsewhere": (directory, f"{attic}/dir")}[request.param]
    os.mkdir(f"{there}/{directory}")
    os.mkdir(f"{there}/{attic}")
    put(f"{there}/{path}", b"old")
    here.catch_up()
    os.stat(f"{here}/{path}")
    os.rename(f"{there}/{old}", f"{there}/{new}")
    os.makedirs(f"{there}/{directory}", exist_ok=True)
    return path, path.replace(old, new)


# While the mount checks a writer's path, another program may be the first to meet the move.
def test_a_write_to_the_old_path_spares_a_moved_file(here, rotated):
    path, moved = rotated
    with ThreadPoolExecutor() as pool:
        write = pool.submit(put, f"{here}/{path}", b"newer")
        wait_for(lambda: outcome(os.path.getsize, f"{here}/{path}") != len(b"old"), "the check")
        outcome(os.stat, f"{here}/{moved}")
        write.result()
    assert here.stored(*moved.split("/", 1)) == b"old"
    assert here.stored(*path.split("/", 1)) == b"newer"


CHANGES_BY_PATH = {
    "chmod": lambda path: os.chmod(path, 0o700),
    "utime": lambda path: os.utime(path, (1, 1)),
    "setxattr": lambda path: os.setxattr(path, "user.new", b"1"),
    "truncate": lambda path: os.truncate(path, 1),
    "open": lambda path: os.close(os.open(path, os.O_RDONLY | os.O_TRUNC)),
}


@pytest.mark.parametrize("change", CHANGES_BY_PATH)
def test_a_change_by_path_reaches_what_has_that_path_now(here, there, rotated, change):
    def state(name):
        status = os.stat(f"{there}/{name}")
        return status.st_mode, status.st_size, status.st_mtime_ns, os.listxattr(f"{there}/{name}")

    path, moved = rotated
    put(f"{there}/{path}", b"new")
    bystander, target = state(moved), state(path)
    CHANGES_BY_PATH[change](f"{here}/{path}")
    there.catch_up()
    assert state(moved) == bystander
    assert state(path) != target


# The first change makes the file's name contended. Its lookups then verify only that name.
@pytest.mark.parametrize("change", CHANGES_BY_PATH)
def test_a_change_of_a_contended_name_verifies_its_directory(here, there, space, change):
    def state():
        status = os.stat(moved := f"{far}.1/{name}")
        return status.st_mode, status.st_size, status.st_mtime_ns, os.listxattr(moved)

    name = uuid.uuid4().hex
    near, far = (f"{mount}/{space}/dir-{name}" for mount in (here, there))
    os.mkdir(far)
    put(f"{far}/{name}", b"first")
    here.catch_up()
    os.stat(f"{near}/{name}")
    os.rename(f"{far}/{name}", f"{far}/aside")
    put(f"{far}/{name}", b"second")
    os.chmod(f"{near}/{name}", 0o640)
    there.catch_up()
    os.rename(far, f"{far}.1")
    os.mkdir(far)
    put(f"{far}/{name}", b"third")
    bystander = state()
    CHANGES_BY_PATH[change](f"{near}/{name}")
    there.catch_up()
    assert state() == bystander

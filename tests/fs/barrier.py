# SPDX-License-Identifier: Apache-2.0
"""barrier.py test HERE THERE: see barrier.sh.
barrier.py relay SOCKET TARGET: forward connections, delaying the change feed
and printing the request for it."""
import asyncio
import fcntl
import os
import sys

from helpers import equal, opened, put, run_tests

DELAY_S = 0.1
role, here, there = sys.argv[1:]


async def serve(from_mount, to_mount):
    from_node, to_node = await asyncio.open_unix_connection(there)
    is_feed = False

    async def requests():
        nonlocal is_feed
        while data := await from_mount.read(65536):
            if b"/watch?" in data[:100]:
                is_feed = True
                print(data.split()[1].decode(), flush=True)
            to_node.write(data)
        to_node.close()

    async def responses():
        while data := await from_node.read(65536):
            if is_feed:
                asyncio.get_running_loop().call_later(DELAY_S, to_mount.write, data)
            else:
                to_mount.write(data)
        to_mount.close()

    await asyncio.gather(requests(), responses(), return_exceptions=True)


async def relay():
    await (await asyncio.start_unix_server(serve, here)).serve_forever()


def ways_to_lock(top):
    with opened(f"{top}/lock", os.O_RDWR | os.O_CREAT) as fd:
        for lock in fcntl.flock, fcntl.lockf:
            yield lambda: lock(fd, fcntl.LOCK_EX)
            lock(fd, fcntl.LOCK_UN)
    yield lambda: os.close(os.open(f"{top}/excl", os.O_WRONLY | os.O_CREAT | os.O_EXCL))
    yield lambda: os.mkdir(f"{top}/mkdir")
    yield lambda: os.symlink("holder", f"{top}/symlink")
    yield lambda: os.link(f"{top}/excl", f"{top}/link")


def read(path):
    with open(path, "rb") as f:
        return f.read()


def test_lock_is_a_barrier(lock_space):
    top = f"{here}/{lock_space}"
    names = [f"{space}/open-{lock_space}" for space in ("keys", "blobs", "cache")]
    for name in names:
        put(f"{here}/{name}", b"." * 16384)
    put(f"{here}/keys/count", b"")
    put(f"{here}/blobs/dirty", b"..")
    readers = [os.open(f"{here}/{name}", os.O_RDONLY) for name in names]
    for n, lock in enumerate(ways_to_lock(top)):
        new = b"%d" % n
        read(f"{here}/keys/count")
        dirty = os.open(f"{here}/blobs/dirty", os.O_RDWR)
        os.pwrite(dirty, new, 0)
        for fd in readers:
            os.pread(fd, 1, 8192)
        for name, offset in [(name, 8192) for name in names] + [("blobs/dirty", 1)]:
            with opened(f"{there}/{name}", os.O_WRONLY) as fd:
                os.pwrite(fd, new, offset)
        put(f"{there}/keys/count", new)
        lock()
        equal(read(f"{here}/keys/count"), new)
        equal([os.pread(fd, 1, 8192) for fd in readers], [new] * len(readers))
        equal(os.pread(dirty, 2, 0), new + new)
        os.close(dirty)


# After locking, programs check that the name still leads to the locked file.
def test_name_of_an_open_file(space):
    try:
        read(f"/proc/{os.getppid()}/syscall")
    except OSError:  # so the mount cannot inspect this process either
        return
    path, far = f"{here}/{space}/pid", f"{there}/{space}/pid"
    put(path, b"1")
    with opened(path, os.O_RDONLY) as fd, opened(f"{path}.lock", os.O_CREAT) as other:
        put(far, b"22")
        fcntl.flock(other, fcntl.LOCK_EX)
        equal((os.stat(path).st_size, os.fstat(fd).st_size), (2, 1))
    put(f"{path}.2", b"")
    with opened(f"{path}.2", os.O_RDWR) as fd:
        os.unlink(f"{far}.2")
        fcntl.flock(fd, fcntl.LOCK_EX)
        equal((os.path.exists(f"{path}.2"), os.fstat(fd).st_nlink), (False, 0))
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


def test_change_that_keeps_size_and_time(space):
    path, far = f"{here}/{space}/dated", f"{there}/{space}/dated"
    put(far, b"old")
    os.utime(far, (1, 1))
    os.mkdir(f"{path}.lock1")
    with opened(path, os.O_RDONLY) as fd:
        equal(os.pread(fd, 9, 0), b"old")
        with opened(far, os.O_WRONLY) as writer:
            os.write(writer, b"new")
        os.utime(far, (1, 1))
        os.mkdir(f"{path}.lock2")
        equal(os.pread(fd, 9, 0), b"new")


if role == "relay":
    asyncio.run(relay())
run_tests(globals(), "keys", "blobs")

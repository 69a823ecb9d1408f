# SPDX-License-Identifier: Apache-2.0
"""A walk over many names does not leave the mount large, and disturbs nothing that is in use."""
import ctypes
import fcntl
import os
import re
from pathlib import Path

import pytest

from tallytest import run, wait_for
from tallytest.mount import LINUX, Mount

NAMES = 26_000
RECENT = 16_384 + 2048  # RECENT_INODES, and the trimmer's lag
RECORD = 312  # sizeof(struct supervisor_inode)
IN_ATTRIB = 4

needs_pruning = pytest.mark.skipif(LINUX < (6, 18), reason="needs FUSE_NOTIFY_PRUNE")
needs_root = pytest.mark.skipif(os.geteuid() != 0, reason="needs mount(8)")


def name(n):
    return f"{n // 1000}/{n // 20 % 50}/{n % 20}"


@pytest.fixture(scope="module")
def filled(shared_node):
    shared_node.tally("load", input="".join(
        f'{{"key":"{name(n)}","value":"1"}}\n' for n in range(NAMES)))
    return shared_node


def record_bytes(mount):
    """This includes the pages that no process maps."""
    return next(fd.stat().st_blocks * 512 for fd in Path(f"/proc/{mount.process.pid}/fd").iterdir()
                if "tallyfs-records" in os.readlink(fd))


def heap_bytes(mount):
    status = Path(f"/proc/{mount.worker}/status").read_text()
    return 1024 * int(re.search(r"RssAnon:\s*(\d+)", status)[1])


def walk(path):
    assert len(run("find", path, "-type", "f", "-printf", ".").out) == NAMES


def forget_unused_names(mount):
    run("mount", "-i", "-o", "remount", mount)


def wait_until_pruned(mount):
    directories = NAMES // 20  # are cached with their listings
    wait_for(lambda: record_bytes(mount) < (RECENT + directories) * RECORD, "fewer inodes")


@needs_root
@pytest.mark.parametrize("tree", ["keys", "history/now/keys"])
def test_memory_returns_once_the_kernel_forgets(sandbox, filled, tree):
    mount = Mount(sandbox, filled, "mount").start().wait_until_caching()
    top = (mount.path / tree).resolve()
    before = heap_bytes(mount)
    walk(top)
    scattered = [os.open(top / name(n), os.O_RDONLY) for n in range(0, NAMES, 1000)]
    if os.environ["enable_sanitizers"] == "no":  # they quarantine freed memory
        forget_unused_names(mount)
        wait_for(lambda: heap_bytes(mount) + record_bytes(mount) - before < 600 * NAMES,
                 "a release")
    # The cache is lost with the worker, so only the open files need records.
    mount.crash_worker()
    assert {os.read(fd, 9) for fd in scattered} == {b"1"}
    forget_unused_names(mount)
    wait_for(lambda: record_bytes(mount) < 30 * NAMES, "a release after the recovery")
    mount.crash_worker()
    assert {os.pread(fd, 9, 0) for fd in scattered} == {b"1"}


@needs_root
@needs_pruning
def test_a_walk_is_bounded_and_spares_what_is_in_use(sandbox, filled):
    mount = Mount(sandbox, filled, "mount").start().wait_until_caching()
    top = mount.path / "blobs"
    run("sh", "-ec", "mkdir -p a/cwd b/covered c/watched; echo x >locked", cwd=top)
    os.chdir(top / "a/cwd")
    run("mount", "-t", "tmpfs", "none", top / "b/covered")
    sandbox.callback(run, "umount", top / "b/covered")
    locked = os.open(top / "locked", os.O_RDONLY)
    fcntl.flock(locked, fcntl.LOCK_EX)
    libc = ctypes.CDLL(None)
    events = libc.inotify_init1(os.O_NONBLOCK | os.O_CLOEXEC)
    sandbox.callback(os.close, events)
    assert libc.inotify_add_watch(events, bytes(top / "c/watched"), IN_ATTRIB) > 0

    walk(mount.path / "keys")
    wait_until_pruned(mount)

    assert Path.cwd() == top / "a/cwd"
    Path("new").write_text("x")
    assert os.path.ismount(top / "b/covered")
    assert os.read(locked, 9) == b"x\n"
    run("flock", "-n", top / "locked", "true", status=1)
    with pytest.raises(BlockingIOError):
        os.read(events, 4096)
    (top / "c/watched").chmod(0o700)
    assert os.read(events, 4096)

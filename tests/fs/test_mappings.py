# SPDX-License-Identifier: Apache-2.0
"""Memory mappings. Writable shared ones are refused unless the mount has -o shared_mmap."""
import contextlib
import errno
import mmap
import os
import sqlite3

import pytest

from tallytest.files import assert_same, cat, fails, get, opened, put
from tallytest.mount import CAN_MAP, Mount

needs_mappings = pytest.mark.skipif(not CAN_MAP, reason="shared mappings need Linux 6.6")


@pytest.fixture(params=["keys", "cache", "blobs"])
def space(request):
    return request.param


@pytest.fixture(scope="module")
def shared(module_sandbox, shared_node):
    return Mount(module_sandbox, shared_node, "shared", "shared_mmap").start()


def map_start(path, access):
    """Return the start of a mapping, after changing it if possible."""
    with open(path, "r+b" if access == mmap.ACCESS_WRITE else "rb") as f:
        with mmap.mmap(f.fileno(), 0, access=access) as m:
            if access != mmap.ACCESS_READ:
                m[:3] = b"new"
            return m[:3]


def test_only_private_mappings_are_writable_by_default(here, space):
    put(path := f"{here}/{space}/default", b"old")
    fails(errno.ENODEV, map_start, path, mmap.ACCESS_WRITE)
    assert map_start(path, mmap.ACCESS_COPY) == b"new"
    assert cat(path) == b"old"


def test_blob_can_be_mapped_for_reading(here):
    put(f"{here}/blobs/read", b"old")
    assert map_start(f"{here}/blobs/read", mmap.ACCESS_READ) == b"old"


def test_sqlite_cannot_use_a_write_ahead_log_by_default(here):
    with contextlib.closing(sqlite3.connect(f"{here}/keys/db")) as db, pytest.raises(sqlite3.Error):
        db.executescript("pragma journal_mode=wal; create table t(n)")


@needs_mappings
def test_read_only_mount_maps_values(sandbox, here):
    put(f"{here}/keys/fixed", b"old")
    path = f"{Mount(sandbox, here.node, 'ro', 'ro').start()}/keys/fixed"
    fails(errno.EROFS, os.utime, path)
    assert map_start(path, mmap.ACCESS_READ) == b"old"


@needs_mappings
def test_unmapping_stores_the_changes(shared, space):
    put(path := f"{shared}/{space}/unmapped", b"old")
    map_start(path, mmap.ACCESS_WRITE)
    assert cat(path) == b"new"


@needs_mappings
def test_mapping_and_descriptor_see_each_others_changes(shared, space):
    put(path := f"{shared}/{space}/both", b"a" * 10000)
    fd = os.open(path, os.O_RDWR)
    with mmap.mmap(fd, 10000) as m:
        m[5000:5003] = b"xyz"
        m.flush()
        assert get(path)[4999:5004] == b"axyza"
        os.pwrite(fd, b"123", 0)
        assert m[:4] == b"123a"
        m[10:13] = b"new"
        assert os.pread(fd, 14, 0) == b"123aaaaaaanewa"
        os.close(fd)  # the mapping outlives it
        m[20:23] = b"end"
    assert get(path)[9:25] == b"anewaaaaaaaendaa"


@needs_mappings
def test_append_mode_does_not_affect_a_mapping(shared, space):
    put(path := f"{shared}/{space}/appended", b"a" * 10000)
    with opened(path, os.O_RDWR | os.O_APPEND) as fd, mmap.mmap(fd, 10000) as m:
        m[0:3] = b"top"
    assert get(path)[:4] == b"topa" and os.stat(path).st_size == 10000


@needs_mappings
def test_private_mapping_does_not_change_a_shared_one(shared, space):
    put(path := f"{shared}/{space}/private", content := b"a" * 10000)
    with (opened(path, os.O_RDONLY) as fd, mmap.mmap(fd, 0, access=mmap.ACCESS_READ) as m,
          mmap.mmap(fd, 0, access=mmap.ACCESS_COPY) as private):
        private[0:3] = b"own"
        assert private[:4] == b"owna"
        assert_same(m[:], content)
        assert_same(get(path), content)

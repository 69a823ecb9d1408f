# SPDX-License-Identifier: Apache-2.0
"""Open files whose name is removed, renamed or reused."""
import errno
import os
import threading
from os.path import exists

import pytest

from tallytest.files import (APPEND, CREATE, assert_same, fails, fork, get, join, opened, put,
                             wait_for_content)
from tallytest.mount import Mount


@pytest.fixture(scope="module")
def mounts(module_sandbox, shared_node):
    return [Mount(module_sandbox, shared_node, name, "consistency=linearizable").start()
            for name in ("one", "two")]


@pytest.fixture
def a(mounts, request):
    """A new directory in keys/."""
    path = f"{mounts[0]}/keys/{request.node.name}"
    os.mkdir(path)
    return path


@pytest.fixture
def b(mounts, a):
    """The same directory in another mount."""
    return f"{mounts[1]}/keys/{os.path.basename(a)}"


def test_reader_keeps_unlinked_content(a, b):
    for other in (a, b):
        put(a + "/r", b"old")
        fd = os.open(a + "/r", os.O_RDONLY)
        os.unlink(other + "/r")
        assert os.pread(fd, 10, 0) == b"old"
        assert os.pread(fd, 10, 0) == b"old"
        assert os.fstat(fd).st_size == 3
        assert os.fstat(fd).st_nlink == 0 or other is b
        os.close(fd)
        assert not exists(a + "/r") and not exists(b + "/r")


def test_reader_sees_truncation_after_unlink(a, b):
    for other in (a, b):
        put(a + "/c", b"hello")
        r, w = os.open(a + "/c", os.O_RDONLY), os.open(a + "/c", os.O_WRONLY)
        os.unlink(other + "/c")
        os.ftruncate(w, 2)
        assert os.pread(r, 10, 0) == b"he", other
        os.close(r)
        os.close(w)


def test_write_does_not_restore_the_name(a, b):
    for other in (a, b):
        for flags in (os.O_WRONLY, os.O_WRONLY | os.O_TRUNC, os.O_RDWR,
                      os.O_WRONLY | os.O_APPEND):
            for size in (3, 100000):
                put(a + "/w", b"old")
                fd = os.open(a + "/w", flags)
                os.unlink(other + "/w")
                assert os.write(fd, b"x" * size) == size
                os.write(fd, b"y" * size)
                os.fsync(fd)
                os.close(fd)
                assert not exists(a + "/w"), (other, flags, size)
                assert not exists(b + "/w"), (other, flags, size)


def test_unlinked_file_keeps_written_data(a):
    w = os.open(a + "/w", os.O_WRONLY | os.O_CREAT, 0o600)
    r = os.open(a + "/w", os.O_RDONLY)
    os.write(w, b"hi")
    os.close(w)
    os.unlink(a + "/w")
    assert os.read(r, 10) == b"hi"
    os.close(r)
    w = os.open(a + "/w", os.O_WRONLY | os.O_CREAT, 0o600)
    os.write(w, b"a" * 70000)
    os.fsync(w)
    os.unlink(a + "/w")
    os.pwrite(w, b"x", 0)
    assert os.fstat(w).st_size == 70000
    os.close(w)


def test_anonymous_temporary_file(a, b):
    for body in (b"short", b"x" * 100000):
        fd = os.open(a + "/tmp", os.O_RDWR | os.O_CREAT | os.O_EXCL, 0o600)
        os.unlink(a + "/tmp")
        assert os.write(fd, body) == len(body)
        assert os.write(fd, b"more") == 4
        assert_same(os.pread(fd, 200000, 0), body + b"more")
        os.ftruncate(fd, 3)
        assert os.fstat(fd).st_size == 3 and os.fstat(fd).st_nlink == 0
        os.close(fd)
        assert not exists(a + "/tmp") and not exists(b + "/tmp")


def test_close_does_not_restore_the_name(a):
    put(a + "/s", b"old")
    fd = os.open(a + "/s", os.O_WRONLY | os.O_TRUNC)
    os.write(fd, b"x" * 100000)
    os.unlink(a + "/s")
    os.close(fd)
    assert not exists(a + "/s")


def test_unlinked_pending_creation_is_never_stored(a, b):
    fd = os.open(a + "/p", os.O_WRONLY | os.O_CREAT | os.O_TRUNC, 0o644)
    assert exists(a + "/p")
    assert os.fstat(fd).st_size == 0
    os.unlink(a + "/p")
    assert os.write(fd, b"gone") == 4
    os.close(fd)
    assert not exists(a + "/p") and not exists(b + "/p")


def test_writer_of_a_replaced_file_leaves_the_new_one_alone(a, b):
    for other in (a, b):
        for flags, left in ((os.O_WRONLY, b"laterold"),
                            (os.O_WRONLY | os.O_TRUNC, b"late"),
                            (os.O_WRONLY | os.O_APPEND, b"olderoldlate")):
            put(a + "/x", b"olderold")
            put(a + "/y", b"new")
            r = os.open(a + "/x", os.O_RDONLY)
            w = os.open(a + "/x", flags)
            os.rename(other + "/y", other + "/x")
            os.write(w, b"late")
            os.close(w)
            assert os.pread(r, 20, 0) == left, (other, flags)
            os.close(r)
            for path in (a, b):
                assert get(path + "/x") == b"new", (other, flags)


def test_writer_follows_a_local_rename(a, b):
    put(a + "/m", b"old")
    fd = os.open(a + "/m", os.O_WRONLY | os.O_TRUNC)
    os.write(fd, b"x" * 100000)
    os.rename(a + "/m", a + "/m2")
    os.write(fd, b"y" * 1000)
    os.close(fd)
    assert os.stat(b + "/m2").st_size == 101000
    assert not exists(a + "/m")


def test_writer_follows_remote_renames(a, b):
    for flags in (os.O_WRONLY | os.O_TRUNC, os.O_WRONLY | os.O_APPEND, os.O_RDWR):
        for size in (3, 100000):
            os.makedirs(a + "/d1/sub")
            put(a + "/d1/sub/f", b"")
            fd = os.open(a + "/d1/sub/f", flags)
            os.write(fd, b"1" * size)
            os.rename(b + "/d1", b + "/d2")
            os.write(fd, b"2" * size)
            os.fsync(fd)
            assert_same(get(b + "/d2/sub/f"), b"1" * size + b"2" * size)
            os.rename(b + "/d2/sub/f", b + "/g")
            os.write(fd, b"3" * size)
            os.close(fd)
            for path in (b, a):
                assert_same(get(path + "/g"), b"1" * size + b"2" * size + b"3" * size)
                assert not exists(path + "/d1") and not exists(path + "/d2/sub/f")
            os.unlink(a + "/g")
            os.removedirs(a + "/d2/sub")


def test_pending_creation_can_be_changed_and_renamed(a, b):
    fd = os.open(a + "/n", os.O_WRONLY | os.O_CREAT | os.O_TRUNC, 0o640)
    assert os.stat(a + "/n").st_mode & 0o777 == 0o640
    os.chmod(a + "/n", 0o600)
    os.rename(a + "/n", a + "/n2")
    os.write(fd, b"bytes")
    os.close(fd)
    assert get(b + "/n2") == b"bytes"
    assert os.stat(b + "/n2").st_mode & 0o777 == 0o600


def test_pending_creation_keeps_its_directory_nonempty(a, b):
    os.mkdir(a + "/full")
    os.mkdir(a + "/other")
    fd = os.open(a + "/full/c", os.O_WRONLY | os.O_CREAT | os.O_TRUNC, 0o644)
    fails(errno.ENOTEMPTY, os.rmdir, a + "/full")
    fails(errno.ENOTEMPTY, os.rename, a + "/other", a + "/full")
    os.rename(a + "/full", a + "/other")  # the file moves with it
    fails(errno.ENOTEMPTY, os.rmdir, a + "/other")
    os.write(fd, b"bytes")
    os.close(fd)
    assert get(b + "/other/c") == b"bytes"
    fd = os.open(a + "/other/p", os.O_WRONLY | os.O_CREAT | os.O_TRUNC, 0o644)
    os.unlink(a + "/other/c")
    os.unlink(a + "/other/p")
    os.rmdir(a + "/other")  # though p is still open
    os.close(fd)
    assert not exists(b + "/other")


def test_close_without_a_write_leaves_an_empty_value(a):
    os.close(os.open(a + "/e", os.O_WRONLY | os.O_CREAT, 0o644))
    assert os.stat(a + "/e").st_size == 0
    put(a + "/e", b"full")
    os.close(os.open(a + "/e", os.O_WRONLY | os.O_TRUNC))
    assert os.stat(a + "/e").st_size == 0
    assert get(a + "/e") == b""


def test_empty_value_is_stored_before_the_next_call(a, b):
    put(a + "/e", b"full")
    for n in range(20):
        open(a + "/e%d" % n, "w").close()
        assert "e%d" % n in os.listdir(a) and exists(b + "/e%d" % n)
        open(a + "/e", "w").close()
        assert get(a + "/e") == b"" and os.stat(b + "/e").st_size == 0
        put(a + "/e", b"full")


def test_reader_finishes_a_removed_value_that_is_overwritten(a):
    put(a + "/o", b"old")
    reader, writer = os.open(a + "/o", os.O_RDONLY), os.open(a + "/o", os.O_WRONLY | os.O_TRUNC)
    assert os.read(reader, 2) == b"ol"
    os.unlink(a + "/o")
    os.write(writer, b"NEWER")
    assert os.read(reader, 9) == b"d"
    assert os.pread(reader, 9, 0) == b"NEWER"


def test_old_value_remains_until_the_first_write(a, b):
    put(a + "/t", b"old")
    fd = os.open(a + "/t", os.O_WRONLY | os.O_TRUNC)
    assert os.fstat(fd).st_size == 0
    assert get(b + "/t") == b"old"
    os.write(fd, b"new")
    assert get(b + "/t") == b"new"
    os.close(fd)


def test_attribute_changes_and_pending_truncation(a, b):
    put(a + "/t", b"old")
    fd = os.open(a + "/t", os.O_WRONLY | os.O_TRUNC)
    os.fchmod(fd, 0o600)
    assert get(b + "/t") == b"old"
    assert os.stat(b + "/t").st_mode & 0o777 == 0o600
    os.write(fd, b"new")
    os.close(fd)
    assert os.stat(b + "/t").st_size == 3
    fd = os.open(a + "/u", os.O_WRONLY | os.O_CREAT | os.O_TRUNC, 0o644)
    os.fchmod(fd, 0o600)
    assert not exists(b + "/u")
    os.write(fd, b"new")
    assert os.stat(b + "/u").st_mode & 0o777 == 0o600
    assert os.getxattr(b + "/u", "user.tally.version") == b"1"
    os.close(fd)
    # An explicit time must survive the pending truncation or creation.
    for name, flags in (("t", os.O_TRUNC), ("v", os.O_CREAT)):
        fd = os.open(a + "/" + name, os.O_WRONLY | flags, 0o644)
        os.utime(fd, ns=(0, 123456789))
        os.close(fd)
        st = os.stat(b + "/" + name)
        assert (st.st_size, st.st_mtime_ns) == (0, 123456789), st
    for size in (3, 200000):
        fd = os.open(a + "/v", os.O_WRONLY | os.O_TRUNC)
        os.write(fd, b"x" * size)
        os.utime(fd, ns=(0, 987654321))
        os.close(fd)
        st = os.stat(b + "/v")
        assert (st.st_size, st.st_mtime_ns) == (size, 987654321), st


def test_writes_are_visible_before_close(a, b):
    fd = os.open(a + "/o", os.O_RDWR | os.O_CREAT | os.O_EXCL, 0o644)
    os.write(fd, b"x" * 200000)
    assert os.fstat(fd).st_size == 200000
    assert os.stat(b + "/o").st_size == 200000
    assert os.pread(fd, 10, 199995) == b"x" * 5
    with open(a + "/o", "rb") as f:  # another descriptor
        assert len(f.read()) == 200000
    os.write(fd, b"z" * 1000)
    os.close(fd)
    assert os.stat(b + "/o").st_size == 201000


def test_two_descriptors_write_one_file(a, b):
    p = os.open(a + "/two", os.O_RDWR | os.O_CREAT | os.O_EXCL, 0o644)
    q = os.open(a + "/two", os.O_RDWR)
    os.pwrite(p, b"a" * 100000, 0)
    os.pwrite(q, b"b" * 100000, 100000)
    os.close(p)
    os.close(q)
    assert_same(get(b + "/two"), b"a" * 100000 + b"b" * 100000)


def test_another_thread_closes(a, b):
    fd = os.open(a + "/thread", os.O_WRONLY | os.O_CREAT | os.O_EXCL, 0o644)
    os.write(fd, b"t" * 200000)
    t = threading.Thread(target=lambda: os.close(fd))
    t.start()
    t.join()
    assert os.stat(b + "/thread").st_size == 200000


def test_exit_of_a_child_changes_nothing(a, b):
    fd = os.open(a + "/parent", os.O_WRONLY | os.O_CREAT | os.O_EXCL, 0o644)
    os.write(fd, b"1" * 100000)
    join(fork(lambda: None))
    assert os.stat(b + "/parent").st_size == 100000
    os.write(fd, b"2" * 100000)
    os.close(fd)
    assert os.stat(b + "/parent").st_size == 200000


def test_inode_numbers_agree(a, b):
    put(a + "/two", b"x")
    assert os.stat(a + "/two").st_ino == os.stat(b + "/two").st_ino
    ino = os.stat(a + "/two").st_ino
    os.rename(a + "/two", a + "/three")
    assert os.stat(a + "/three").st_ino == ino
    assert {e.inode() for e in os.scandir(a) if e.name == "three"} == {ino}


def test_listing_during_removals(a):
    os.mkdir(a + "/dir")
    for i in range(500):
        put(a + "/dir/%03d" % i, b"x")
    seen = []
    for n, e in enumerate(os.scandir(a + "/dir")):
        seen.append(e.name)
        if n % 2 == 0:
            os.unlink(a + "/dir/" + e.name)
    assert sorted(seen) == ["%03d" % i for i in range(500)], len(seen)
    assert len(os.listdir(a + "/dir")) == 250


def test_another_descriptor_reads_what_is_written_to_an_unlinked_file(a):
    with opened(a + "/idiom", CREATE) as w, opened(a + "/idiom", os.O_RDONLY) as r:
        os.unlink(a + "/idiom")
        os.write(w, b"hi")
        assert os.read(r, 10) == b"hi"


def test_unlinking_a_reused_name_does_not_affect_the_writer_of_the_old_file(a, b):
    with opened(a + "/log", APPEND) as fd:
        os.write(fd, b"1")
        os.rename(b + "/log", b + "/log.1")
        put(b + "/log", b"new")
        os.unlink(a + "/log")
        os.write(fd, b"2")
    wait_for_content(b + "/log.1", b"12")

# SPDX-License-Identifier: Apache-2.0
"""write_through.py HERE THERE: in keys/ and cache/, each write(2) is stored when
it returns, and returns its own error. The arguments are two mounts."""
import errno
import os
import subprocess
import sys
import tempfile

from helpers import (CREATE, equal, expect, fails, get, join, opened, put,
                     quota_reached, run_tests, spawn, stored)

here, there = sys.argv[1:]
VALUE_MAX = 1 << 20


def version(path):
    return int(os.getxattr(path, "user.tally.version"))


def test_every_write_is_stored_when_it_returns(space):
    for n, flags in enumerate((os.O_TRUNC, os.O_EXCL, os.O_APPEND, 0)):
        name, data = f"each{n}", b""
        with opened(f"{here}/{space}/{name}", os.O_WRONLY | os.O_CREAT | flags) as fd:
            for i, size in enumerate((4096, 1, 512, 65536, 7, 131072)):
                part = bytes([65 + i]) * size
                equal(os.write(fd, part), size)
                data += part
                equal(stored(space, name), data)


def test_write_by_a_child_is_stored(space):
    with opened(f"{here}/{space}/child", CREATE) as fd:
        def child():
            os.write(fd, b"c" * 8192)
            equal(stored(space, "child"), b"c" * 8192)

        join(spawn(child))


def test_each_write_is_one_operation(space):
    path = f"{here}/{space}/counted"
    put(path, b"old")
    before = version(path)
    with opened(path, CREATE) as fd:
        for size in 3, 4096, 300000:
            os.write(fd, b"x" * size)
    equal(version(path), before + 3)


def test_tools_write_the_largest_value_in_one_call():
    path = f"{here}/keys/largest"
    with tempfile.NamedTemporaryFile() as source:
        source.write(os.urandom(VALUE_MAX))
        source.flush()
        put(path, b"old")
        for command in ('cp "$0" "$1"', 'cat "$0" >"$1"'):
            before = version(path)
            subprocess.run(["sh", "-c", command, source.name, path], check=True)
            equal(version(path), before + 1)
            equal(stored("keys", "largest"), get(source.name))
    before = version(path)
    with open(path, "w") as f:
        for i in range(20000):
            print(i, file=f)
    equal(version(path), before + 1)


def test_truncation_is_merged_with_the_first_write(space):
    path = f"{here}/{space}/merged"
    put(path, b"old value")
    with opened(path, CREATE) as fd:
        equal(stored(space, "merged"), b"old value")
        os.write(fd, b"new")
        equal(stored(space, "merged"), b"new")


def test_truncation_without_a_write_is_stored_by_fsync_and_close(space):
    path = f"{here}/{space}/emptied"
    put(path, b"old")
    with opened(path, CREATE) as fd:
        os.fsync(fd)
        equal(stored(space, "emptied"), b"")
    put(path, b"old")
    os.close(os.open(path, CREATE))
    equal(stored(space, "emptied"), b"")


def test_refused_first_write_keeps_the_old_value():
    path = f"{here}/keys/kept"
    put(path, b"old")
    with quota_reached():
        for size in 100, 4096, 65536, 200000:
            fd = os.open(path, CREATE)
            fails(errno.EDQUOT, os.write, fd, b"x" * size)
            subprocess.run(["true"], stdout=fd)  # a close by another process
            try:
                os.close(fd)
            except OSError:
                pass
            equal(get(path), b"old")
            equal(stored("keys", "kept"), b"old")


def test_refused_write_keeps_earlier_and_later_writes():
    with opened(f"{here}/keys/partial", CREATE) as fd:
        os.write(fd, b"a" * 4096)
        with quota_reached():
            fails(errno.EDQUOT, os.write, fd, b"b" * 4096)
        os.write(fd, b"c" * 4096)
    equal(stored("keys", "partial"), b"a" * 4096 + b"c" * 4096)


def test_size_limit_points_to_blobs():
    with opened(f"{here}/keys/large", CREATE) as fd:
        os.write(fd, b"x" * 1000)
        fails(errno.EFBIG, os.pwrite, fd, b"y", VALUE_MAX)
    equal(stored("keys", "large"), b"x" * 1000)
    assert b"blobs/" in get(f"{here}/ctl/last_error")


def test_write_changes_only_its_own_bytes(space):
    put(f"{here}/{space}/shared", b"." * 20000)
    expect(f"{there}/{space}/shared", b"." * 20000)
    fds = [os.open(f"{m}/{space}/shared", os.O_RDWR) for m in (here, there)]
    for fd in fds:
        os.read(fd, 20000)
    for i in range(4):
        os.pwrite(fds[i % 2], b"%d" % i * 4096, i * 4096)
    for fd in fds:
        os.close(fd)
    equal(stored(space, "shared"),
          b"".join(b"%d" % i * 4096 for i in range(4)).ljust(20000, b"."))


run_tests(globals(), "keys", "cache")

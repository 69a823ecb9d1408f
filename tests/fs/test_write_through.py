# SPDX-License-Identifier: Apache-2.0
"""In keys/ and cache/, each write(2) is stored when it returns, and returns its own error."""
import errno
import fcntl
import os
import random
import subprocess
import tempfile
import time
from concurrent import futures

import pytest

from tallytest import run, wait_for
from tallytest.files import (APPEND, CREATE, assert_same, cat, fails, fork, get, is_running, join,
                             opened, outcome, put, wait_for_content)
from tallytest.mount import VALUE_MAX, Mount, start_proxy


@pytest.fixture(params=["keys", "cache"])
def space(request):
    return request.param


def version(path):
    return int(os.getxattr(path, "user.tally.version"))


def test_every_write_is_stored_when_it_returns(here, space):
    for n, flags in enumerate((os.O_TRUNC, os.O_EXCL, os.O_APPEND, 0)):
        name, data = f"each{n}", b""
        with opened(f"{here}/{space}/{name}", os.O_WRONLY | os.O_CREAT | flags) as fd:
            for i, size in enumerate((4096, 1, 512, 65536, 7, 131072)):
                part = bytes([65 + i]) * size
                assert os.write(fd, part) == size
                data += part
                assert_same(here.stored(space, name), data)


def test_write_by_a_child_is_stored(here, space):
    with opened(f"{here}/{space}/child", CREATE) as fd:
        def child():
            os.write(fd, b"c" * 8192)
            assert here.stored(space, "child") == b"c" * 8192

        join(fork(child))


def test_each_write_is_one_operation(here, space):
    path = f"{here}/{space}/counted"
    put(path, b"old")
    before = version(path)
    with opened(path, CREATE) as fd:
        for size in 3, 4096, 300000:
            os.write(fd, b"x" * size)
    assert version(path) == before + 3


def test_tools_write_the_largest_value_in_one_call(here):
    path = f"{here}/keys/largest"
    with tempfile.NamedTemporaryFile() as source:
        source.write(os.urandom(VALUE_MAX))
        source.flush()
        put(path, b"old")
        for command in ('cp "$0" "$1"', 'cat "$0" >"$1"'):
            before = version(path)
            subprocess.run(["sh", "-c", command, source.name, path], check=True)
            assert version(path) == before + 1
            assert_same(here.stored("keys", "largest"), cat(source.name))
    before = version(path)
    with open(path, "w") as f:
        for i in range(20000):
            print(i, file=f)
    assert version(path) == before + 1


def test_truncation_is_merged_with_the_first_write(here, space):
    path = f"{here}/{space}/merged"
    put(path, b"old value")
    with opened(path, CREATE) as fd:
        run("true")  # a close by another process
        assert here.stored(space, "merged") == b"old value"
        os.write(fd, b"new")
        assert here.stored(space, "merged") == b"new"


@pytest.mark.parametrize("extend", [os.ftruncate, lambda fd, size: os.posix_fallocate(fd, 0, size)])
def test_first_write_keeps_a_size_that_was_set_after_the_truncation(here, space, extend):
    path = f"{here}/{space}/extended"
    for _ in "new", "existing":
        with opened(path, CREATE) as fd:
            extend(fd, 6)
            os.write(fd, b"head")
        assert here.stored(space, "extended") == b"head\0\0"
    os.unlink(path)


def test_truncation_without_a_write_is_stored_by_fsync_and_close(here, space):
    path = f"{here}/{space}/emptied"
    put(path, b"old")
    with opened(path, CREATE) as fd:
        os.fsync(fd)
        assert here.stored(space, "emptied") == b""
    # close(2) does not wait for the truncation, but the next request of any kind does.
    for _ in range(20):
        put(path, b"old")
        os.close(os.open(path, CREATE))
        os.stat(f"{here}/README")
        assert here.stored(space, "emptied") == b""


@pytest.mark.parametrize("old, flag, expected", [
    (None, os.O_TRUNC, b"theirs"), (None, os.O_APPEND, b"theirs"), (b"", os.O_APPEND, b"theirs"),
    (b"old", os.O_TRUNC, b"theirs"), (b"old", os.O_APPEND, b"theirs")])
def test_truncation_without_a_write_keeps_a_later_value(here, there, space, old, flag, expected):
    name = f"later-{'absent' if old is None else len(old)}-{flag}"
    if old is not None:
        with opened(f"{here}/{space}/{name}", os.O_WRONLY | os.O_CREAT) as fd:
            os.write(fd, old)
    with opened(f"{here}/{space}/{name}", CREATE):
        with opened(f"{there}/{space}/{name}", os.O_WRONLY | os.O_CREAT | flag) as fd:
            os.write(fd, b"theirs")
    assert get(f"{here}/{space}/{name}") == expected
    assert here.stored(space, name) == expected
    put(f"{here}/{space}/{name}", b"")
    assert get(f"{here}/{space}/{name}") == b""


@pytest.mark.parametrize("space", ["keys", "cache", "blobs"])
@pytest.mark.parametrize("host", ["here", "there"])
@pytest.mark.parametrize("call", ["append", "pwrite", "ftruncate", "fchmod"])
def test_truncation_is_not_lost_to_a_change_in_flight(request, here, space, host, call):
    name = f"busy-{host}-{call}"
    path, other = f"{here}/{space}/{name}", request.getfixturevalue(host)
    change = {"append": lambda fd: os.write(fd, b"+"),
              "pwrite": lambda fd: os.pwrite(fd, b"+", 50),
              "ftruncate": lambda fd: os.ftruncate(fd, 50),
              "fchmod": lambda fd: os.fchmod(fd, 0o644)}[call]

    def keep_changing(fd):
        while True:
            change(fd)
            os.fsync(fd)
            if (space, host) == ("blobs", "there"):  # or no commit in place could ever win
                time.sleep(random.expovariate(200))

    put(path, b"+")
    other.catch_up()
    with opened(f"{other}/{space}/{name}", APPEND if call == "append" else os.O_WRONLY) as fd:
        child = fork(keep_changing, fd)
    for output in [b"", b"new"] * 8:
        put(path, b"the old value", os.O_WRONLY)
        put(path, output)
        os.stat(f"{here}/README")  # waits for the close
        stored = here.stored(space, name)
        assert stored.startswith(output) and b"old" not in stored
    assert is_running(child)


@pytest.mark.parametrize("space", ["keys", "cache", "blobs"])
@pytest.mark.parametrize("flags, is_refused", [
    (APPEND, False), (os.O_WRONLY, False), (os.O_WRONLY, True), (CREATE, False), (CREATE, True)])
def test_a_close_stores_its_truncation_beside_another_writer(here, there, space, flags, is_refused):
    for is_earlier in False, True:
        name = f"pair-{flags}-{is_earlier}-{is_refused}"
        path = f"{here}/{space}/{name}"
        put(path, b"old")
        if is_earlier:
            other, fd = os.open(path, flags), os.open(path, CREATE)
        else:
            fd, other = os.open(path, CREATE), os.open(path, flags)
        if is_refused:
            fails(errno.EFBIG, os.pwrite, other, b"x", 1 << 50)
        os.close(fd)
        os.stat(f"{here}/README")  # waits for the close
        assert here.stored(space, name) == b"", name
        there.catch_up()
        put(f"{there}/{space}/{name}", b"line", APPEND)
        os.close(other)
        os.stat(f"{here}/README")
        assert here.stored(space, name) == b"line", name


def test_truncation_is_not_dropped_with_an_outdated_one_in_flight(sandbox, here, there, space):
    hold = sandbox.dir / "hold"
    proxy = start_proxy(sandbox, here.node, PROXY_HOLD=hold, PROXY_HOLD_TEXT="fs/setattr")
    mount = Mount(sandbox, here.node, "proxied", url=proxy).start()
    path = f"{mount}/{space}/twice"
    put(path, b"")
    with opened(path, CREATE) as fd, futures.ThreadPoolExecutor() as pool:
        there.catch_up()
        put(f"{there}/{space}/twice", b"line", APPEND)
        hold.touch()
        calls = [pool.submit(os.fsync, fd)]
        wait_for(hold.read_text, "the first truncation")
        calls.append(pool.submit(put, path, b""))
        futures.wait(calls, timeout=0.2)  # nothing shows when the open has begun to wait
        hold.unlink()
        for call in calls:
            call.result()
    assert get(path) == mount.stored(space, "twice") == b""


def test_truncation_is_stored_before_another_file_is_unlocked(here, there, space):
    with (opened(f"{here}/keys/guard", os.O_CREAT) as ours,
          opened(f"{there}/keys/guard", os.O_CREAT) as theirs):
        for _ in range(20):
            fcntl.flock(ours, fcntl.LOCK_EX)
            put(f"{here}/{space}/guarded", b"old")
            put(f"{here}/{space}/guarded", b"")
            fcntl.flock(ours, fcntl.LOCK_UN)
            fcntl.flock(theirs, fcntl.LOCK_EX)
            assert get(f"{there}/{space}/guarded") == b""
            fcntl.flock(theirs, fcntl.LOCK_UN)


@pytest.mark.parametrize("output", [b"", b"x"])
@pytest.mark.parametrize("opener", ["another session", "earlier"])
def test_an_unrelated_unlock_does_not_disturb_a_slow_redirection(here, space, output, opener):
    path = f"{here}/{space}/slow"
    put(path, b"old")
    with (opened(f"{here}/keys/outer", os.O_CREAT) as outer,
          opened(f"{here}/keys/guard", os.O_CREAT) as lock):
        fcntl.flock(outer, fcntl.LOCK_EX)
        if opener == "another session":
            run("setsid", "-w", "flock", lock, pass_fds=[lock])
        with opened(path, CREATE) as fd:
            if opener == "earlier":
                fcntl.flock(lock, fcntl.LOCK_EX)
            fcntl.flock(lock, fcntl.LOCK_UN)
            assert here.stored(space, "slow") == b"old"
            os.fchmod(fd, 0o640)
            os.write(fd, output)
    assert get(path) == here.stored(space, "slow") == output


@pytest.mark.parametrize("space", ["keys", "cache", "blobs"])
@pytest.mark.parametrize("release", [lambda fd: fcntl.flock(fd, fcntl.LOCK_UN), os.close],
                         ids=["unlock", "close"])
@pytest.mark.parametrize("is_under_lock", [True, False])
@pytest.mark.parametrize("end", ["close", "fsync", "append", "seek", "ftruncate", "write"])
def test_a_truncation_that_outlasts_a_lock_keeps_the_next_holders_data(
        here, there, space, release, is_under_lock, end):
    name = f"{space}/{os.urandom(8).hex()}"
    put(f"{here}/{name}", b"old")
    ours, theirs = (os.open(f"{mount}/{name}.lock", os.O_CREAT) for mount in (here, there))
    if is_under_lock:
        fcntl.flock(ours, fcntl.LOCK_EX)
    with opened(f"{here}/{name}", CREATE) as fd:
        if not is_under_lock:
            fcntl.flock(ours, fcntl.LOCK_EX)
        release(ours)
        fcntl.flock(theirs, fcntl.LOCK_EX)
        assert get(f"{there}/{name}") == (b"" if is_under_lock else b"old")
        before = os.stat(f"{there}/{name}")
        put(f"{there}/{name}", b"+theirs", APPEND)
        os.utime(f"{there}/{name}", ns=(0, before.st_mtime_ns))
        here.catch_up()
        if end == "fsync":
            os.fsync(fd)
        elif end == "append":
            put(f"{here}/{name}", b"+ours", APPEND)
        elif end == "seek":
            with open(f"{here}/{name}", "r+b") as file:
                file.seek(0, os.SEEK_END)
                file.write(b"+ours")
        elif end == "ftruncate":
            with opened(f"{here}/{name}", os.O_WRONLY) as other:
                os.ftruncate(other, 4)
        elif end == "write":
            os.write(fd, b"new")
    expected = {"append": b"+theirs+ours", "seek": b"+theirs+ours", "ftruncate": b"+the",
                "write": b"neweirs"}.get(end, b"+theirs")
    assert get(f"{here}/{name}") == here.stored(*name.split("/")) == expected


def test_refused_first_write_keeps_the_old_value(here):
    path = f"{here}/keys/kept"
    put(path, b"old")
    with here.quota_reached():
        for size in 100, 4096, 65536, 200000:
            fd = os.open(path, CREATE)
            fails(errno.EDQUOT, os.write, fd, b"x" * size)
            subprocess.run(["true"], stdout=fd)  # a close by another process
            try:
                os.close(fd)
            except OSError:
                pass
            assert cat(path) == b"old"
            assert here.stored("keys", "kept") == b"old"


@pytest.mark.parametrize("space", ["keys", "cache", "blobs"])
def test_refused_overwrite_does_not_silently_empty_one_in_progress(here, space):
    path = f"{here}/{space}/overlap"
    put(path, b"old")
    first = os.open(path, CREATE)
    os.write(first, b"n")
    os.write(first, rest := b"e" * 1024)  # blobs/ buffers this one
    second = os.open(path, CREATE)
    fails(errno.EFBIG, os.pwrite, second, b"x", 1 << 50)
    outcome(os.close, second)
    error = outcome(os.close, first)
    assert get(path) == here.stored(space, "overlap") == (b"n" if error else b"n" + rest)


def test_refused_append_does_not_cancel_the_truncation_of_another(sandbox, node, space):
    key = sandbox.write("mount.key", node.create_key())
    mount = Mount(sandbox, node, "mount", f"keyfile={key}").start()
    path = f"{mount}/{space}/log"
    put(path, b"old")
    with opened(path, APPEND) as log:
        with opened(path, CREATE):
            node.tally("key", "revoke", "test")
            fails(errno.EACCES, os.write, log, b"line")
            key.write_text(node.create_key())
        assert get(path) == mount.stored(space, "log") == b""


def test_refused_write_keeps_earlier_and_later_writes(here):
    with opened(f"{here}/keys/partial", CREATE) as fd:
        os.write(fd, b"a" * 4096)
        with here.quota_reached():
            fails(errno.EDQUOT, os.write, fd, b"b" * 4096)
        os.write(fd, b"c" * 4096)
    assert here.stored("keys", "partial") == b"a" * 4096 + b"c" * 4096


def test_size_limit_points_to_blobs(here):
    with opened(f"{here}/keys/large", CREATE) as fd:
        os.write(fd, b"x" * 1000)
        fails(errno.EFBIG, os.pwrite, fd, b"y", VALUE_MAX)
    assert here.stored("keys", "large") == b"x" * 1000
    assert b"blobs/" in cat(f"{here}/ctl/last_error")


def test_write_changes_only_its_own_bytes(here, there, space):
    put(f"{here}/{space}/shared", b"." * 20000)
    wait_for_content(f"{there}/{space}/shared", b"." * 20000)
    fds = [os.open(f"{m}/{space}/shared", os.O_RDWR) for m in (here, there)]
    for fd in fds:
        os.read(fd, 20000)
    for i in range(4):
        os.pwrite(fds[i % 2], b"%d" % i * 4096, i * 4096)
    for fd in fds:
        os.close(fd)
    assert_same(here.stored(space, "shared"),
                b"".join(b"%d" % i * 4096 for i in range(4)).ljust(20000, b"."))

# SPDX-License-Identifier: Apache-2.0
"""Files and directories that are open in one mount behave as on a local disk when they are
changed through another mount."""
import contextlib
import ctypes
import errno
import fcntl
import mmap
import multiprocessing
import os
import subprocess
import time
from pathlib import Path

import pytest

from tallytest import run, wait_for
from tallytest.files import (APPEND, CREATE, EXCLUSIVE, NOBODY, become, cat, exchange, fails, fork,
                             is_running, join, opened, put, wait_for_content)
from tallytest.mount import CAN_MAP, Mount

needs_mappings = pytest.mark.skipif(not CAN_MAP, reason="shared mappings need Linux 6.6")


@pytest.fixture(scope="module")
def here(module_sandbox, shared_node):
    return Mount(module_sandbox, shared_node, "here", "allow_other", "shared_mmap").start()


@pytest.fixture(scope="module")
def there(module_sandbox, shared_node):
    return Mount(module_sandbox, shared_node, "there", "shared_mmap").start()


def test_close_does_not_undo_a_remote_write(here, there, space):
    f = f"{space}/created"
    fd = os.open(f"{here}/{f}", os.O_WRONLY | os.O_CREAT | os.O_APPEND, 0o644)
    put(f"{there}/{f}", b"theirs")
    os.close(fd)
    wait_for_content(f"{here}/{f}", b"theirs")


def test_lock_reveals_a_remote_write_to_a_new_file(here, there, space):
    fd = os.open(f"{here}/{space}/counter", os.O_RDWR | os.O_CREAT, 0o644)
    put(f"{there}/{space}/counter", b"1")
    fcntl.flock(fd, fcntl.LOCK_EX)
    assert os.read(fd, 10) == b"1"
    os.close(fd)
    wait_for_content(f"{here}/{space}/counter", b"1")


def test_write_applies_to_the_remote_content(here, there, space):
    f = f"{space}/between"
    fd = os.open(f"{here}/{f}", os.O_RDWR | os.O_CREAT | os.O_TRUNC, 0o644)
    os.write(fd, b"hello\n")
    os.fsync(fd)
    put(f"{there}/{f}", b"HELLO WORLD\n")
    wait_for_content(f"{here}/{f}", b"HELLO WORLD\n")
    os.pwrite(fd, b"J", 0)
    os.close(fd)
    wait_for_content(f"{there}/{f}", b"JELLO WORLD\n")


def test_new_file_follows_its_renamed_directory(here, there, space):
    os.mkdir(f"{here}/{space}/d")
    fd = os.open(f"{here}/{space}/d/new", os.O_WRONLY | os.O_CREAT, 0o644)
    os.rename(f"{there}/{space}/d", f"{there}/{space}/e")
    wait_for(lambda: not os.path.exists(f"{here}/{space}/d"), "d is gone")
    os.write(fd, b"x" * 512)
    os.close(fd)
    wait_for_content(f"{there}/{space}/e/new", b"x" * 512)


# The writer follows the old file, whatever this mount does with the name.
def test_writer_follows_a_rotated_log(here, there, space):
    for how in "read", "move", "truncate", "mode":
        log = f"{space}/log.{how}"
        put(f"{here}/{log}", b"one\n")
        fd = os.open(f"{here}/{log}", os.O_RDWR | os.O_APPEND)
        os.rename(f"{there}/{log}", f"{there}/{log}.1")
        put(f"{there}/{log}", b"two\n")
        if how == "read":
            wait_for_content(f"{here}/{log}", b"two\n")
        elif how == "move":
            if space == "blobs":  # names of blobs are not cached
                wait_for(lambda: os.path.exists(f"{here}/{log}"), "the new one")
            os.rename(f"{here}/{log}", f"{here}/{log}.2")
            wait_for_content(f"{there}/{log}.2", b"two\n")
        elif how == "truncate":
            os.ftruncate(fd, 0)
        else:
            wait_for_content(f"{here}/{log}", b"two\n")
            os.fchmod(fd, 0o600)
            wait_for(lambda: os.stat(f"{there}/{log}.1").st_mode & 0o777 == 0o600, "its mode")
        os.write(fd, b"more\n")
        os.close(fd)
        wait_for_content(f"{there}/{log}.1", b"more\n" if how == "truncate" else b"one\nmore\n")


def test_old_name_no_longer_leads_to_a_renamed_file(here, there, space):
    f, g = f"{space}/called", f"{space}/called.1"
    put(f"{here}/{f}", b"old")
    wait_for_content(f"{there}/{f}", b"old")
    os.rename(f"{here}/{f}", f"{here}/{g}")
    wait_for_content(f"{there}/{g}", b"old")
    fails(errno.ENOENT, os.rename, f"{there}/{f}", f"{there}/{g}")
    put(f"{there}/{f}", b"new")
    wait_for_content(f"{here}/{g}", b"old")
    wait_for_content(f"{here}/{f}", b"new")
    os.symlink("called", f"{here}/{space}/points")
    wait_for(lambda: os.path.exists(f"{there}/{space}/points"), "a link")
    os.rename(f"{here}/{space}/points", f"{here}/{space}/points.1")
    wait_for(lambda: os.path.islink(f"{there}/{space}/points.1"), "its new name")
    put(f"{there}/{space}/points", b"a file")
    wait_for_content(f"{here}/{f}", b"new")


@needs_mappings
def test_mapping_shows_what_the_previous_lock_holder_wrote(here, there, space):
    put(f"{here}/{space}/map", b"0" * 4096)
    wait_for_content(f"{there}/{space}/map", b"0" * 4096)
    fds = [os.open(f"{d}/{space}/map", os.O_RDWR) for d in (here, there)]
    maps = [mmap.mmap(fd, 4096) for fd in fds]
    for i in range(20):
        for k in range(2):
            fcntl.lockf(fds[k], fcntl.LOCK_EX)
            if i + k:
                assert maps[k][k * 100] == (i - 1) % 256 or i == 0, "own"
                assert maps[k][100 - k * 100] == (i - 1 + k) % 256, f"round {i}"
            maps[k][k * 100] = i % 256
            maps[k].flush()
            fcntl.lockf(fds[k], fcntl.LOCK_UN)
    for m in maps:
        m.close()
    for fd in fds:
        os.close(fd)


def test_reader_follows_a_log_across_a_rename(here, there, space):
    put(f"{here}/{space}/tail", b"one\n")
    with open(f"{here}/{space}/tail", "rb", buffering=0) as f:
        assert f.read() == b"one\n"
        os.rename(f"{there}/{space}/tail", f"{there}/{space}/tail.1")
        with open(f"{there}/{space}/tail.1", "ab") as log:
            log.write(b"two\n")
        seen = b""

        def more():
            nonlocal seen
            seen += f.read()
            return seen == b"two\n"

        wait_for(more, "the next line")


def test_lock_on_the_first_byte_is_not_a_lock_on_the_file(here, there, space):
    def try_lock(start):
        with open(f"{there}/{space}/ranges", "r+b") as b:
            fcntl.lockf(b, fcntl.LOCK_EX | fcntl.LOCK_NB, 1, start)

    put(f"{here}/{space}/ranges", b"0123456789")
    wait_for_content(f"{there}/{space}/ranges", b"0123456789")
    with open(f"{here}/{space}/ranges", "r+b") as a:
        fcntl.lockf(a, fcntl.LOCK_EX, 5, 5)
        fcntl.lockf(a, fcntl.LOCK_EX, 1, 0)
        try_lock(1)
        try_lock(4)
        fcntl.lockf(a, fcntl.LOCK_UN, 1, 0)
        try_lock(0)
        fails(errno.EAGAIN, try_lock, 5)


def test_file_removed_before_the_first_read_is_readable(here, there, space):
    f = f"{space}/gone"
    put(f"{here}/{f}", b"still there")
    fd = os.open(f"{here}/{f}", os.O_RDWR)
    os.unlink(f"{there}/{f}")
    assert os.read(fd, 100) == b"still there"
    os.close(fd)


def test_unlink_removes_a_remote_replacement(here, there, space):
    names = [f"{space}/rm.{i}" for i in range(4)]
    for name in names:
        put(f"{here}/{name}", b"old")
        os.stat(f"{here}/{name}")
        put(f"{there}/{name}.new", b"new")
        os.rename(f"{there}/{name}.new", f"{there}/{name}")
    for name in names:
        os.unlink(f"{here}/{name}")
    for name in names:
        wait_for(lambda name=name: not os.path.exists(f"{there}/{name}"), f"{name} is gone")


# As in "(a; b; wc f) >f".
def test_output_of_each_command_is_visible_once_it_exits(here, there, space):
    f = f"{space}/several"
    put(f"{here}/{f}", b"old")
    fd = os.open(f"{here}/{f}", os.O_WRONLY | os.O_TRUNC)
    text = b""
    for part in b"x", b"y":
        subprocess.run(["printf", "%512s", part], stdout=fd, check=True)
        text += part.rjust(512)
        assert int(subprocess.check_output(["stat", "-c%s", f"{here}/{f}"])) == len(text)
        assert cat(f"{here}/{f}") == text
        wait_for_content(f"{there}/{f}", text)
    os.close(fd)


def test_reader_sees_local_truncations_and_writes(here, there, space):
    f = f"{space}/cut"
    put(f"{here}/{f}", b"old value")
    reader = os.open(f"{here}/{f}", os.O_RDONLY)
    os.close(os.open(f"{here}/{f}", os.O_WRONLY | os.O_TRUNC))
    wait_for_content(f"{there}/{f}", b"")
    assert os.pread(reader, 9, 1) == b""
    put(f"{here}/{f}", b"old value")
    assert os.pread(reader, 9, 0) == b"old value"
    with open(f"{here}/{f}", "wb", buffering=0) as writer:
        writer.write(b"n" * 131072)
        assert os.pread(reader, 3, 0) == b"nnn"
    os.close(reader)


def test_reader_follows_a_log_that_is_written_during_its_truncation(here, there, space):
    f = f"{space}/rotated"
    put(f"{here}/{f}", b"the old lines")
    there.catch_up()
    with opened(f"{there}/{f}", os.O_RDONLY) as reader:
        assert os.read(reader, 99) == b"the old lines"
        with opened(f"{here}/{f}", APPEND) as log, opened(f"{here}/{f}", CREATE):
            os.write(log, b"line")
        there.catch_up()
        assert os.fstat(reader).st_size == 4
        assert os.pread(reader, 99, 0) == b"line"


@needs_mappings
def test_stat_does_not_discard_changes_to_a_mapping(here, there, space):
    f = f"{space}/mapped"
    put(f"{here}/{f}", b"")
    fd = os.open(f"{here}/{f}", os.O_RDWR)
    os.ftruncate(fd, 8192)
    with mmap.mmap(fd, 8192) as m:
        m[:] = b"m" * 8192
        run("ls", "-l", f"{here}/{space}")
        run("stat", f"{here}/{f}")
        assert m[:] == b"m" * 8192
        m.flush()
    with open(f"{here}/{f}", "rb") as own:
        assert own.read() == b"m" * 8192, space
    os.close(fd)
    wait_for_content(f"{there}/{f}", b"m" * 8192)


@needs_mappings
def test_unmapping_stores_a_blob_beside_another_writer(here):
    def change_and_exit():
        mapping = mmap.mmap(os.open(path, os.O_RDWR), 3)
        os.closerange(3, 1024)
        mapping[:] = b"new"
        os._exit(0)

    def is_stored():
        os.pwrite(other, b".", 3)  # postpones the timer's commit, for up to 30 seconds
        return here.stored("blobs", "unmapped") == b"new."

    path = f"{here}/blobs/unmapped"
    put(path, b"old.")
    other = os.open(path, os.O_WRONLY)
    join(fork(change_and_exit))
    wait_for(is_stored, "the commit", 20)


# Blobs are created at once, so this concerns only keys/.
@pytest.mark.root
def test_pending_creation_gives_no_access_to_the_file_of_another_user(here, there):
    def create():
        become(NOBODY)
        fd = os.open(f"{here}/keys/tmp/x", os.O_RDWR | os.O_CREAT | os.O_TRUNC, 0o666)
        os.write(ready[1], b"1")
        os.read(go[0], 1)
        with contextlib.suppress(PermissionError):
            fcntl.flock(fd, fcntl.LOCK_SH)  # also tries to create the file
        with pytest.raises(PermissionError):
            os.write(fd, b"mine")
            os.fsync(fd)
        assert os.pread(fd, 6, 0) != b"secret"

    os.mkdir(f"{here}/keys/tmp")
    os.chmod(f"{here}/keys/tmp", 0o1777)
    ready, go = os.pipe(), os.pipe()
    child = fork(create)
    os.close(ready[1])
    os.read(ready[0], 1)
    put(f"{there}/keys/tmp/x", b"secret")
    os.chmod(f"{there}/keys/tmp/x", 0o600)
    os.write(go[1], b"1")
    join(child)
    wait_for_content(f"{there}/keys/tmp/x", b"secret")


@pytest.mark.root
def test_mode_of_a_new_file_is_enforced_before_it_is_closed(here, there, space):
    def intrude():
        become(NOBODY)
        fails(errno.EACCES, os.open, f"{here}/{space}/private", os.O_RDONLY)

    f = os.open(f"{here}/{space}/private", EXCLUSIVE, 0o644)
    os.fchmod(f, 0o600)
    os.write(f, b"secret" * 20000)
    join(fork(intrude))
    os.close(f)
    wait_for_content(f"{there}/{space}/private", b"secret" * 20000)


@pytest.mark.parametrize("versions_open", [0, 8])
def test_file_that_is_constantly_replaced_exists_for_every_call(here, space, versions_open):
    def repeat(call, *arguments):
        while time.monotonic() < until:
            call(*arguments)

    def replace(temporary):
        put(temporary, b"x" * 3000)
        os.rename(temporary, f)

    def look():
        os.stat(f)
        readers.append(os.open(f, os.O_RDONLY))
        if len(readers) > versions_open:
            os.close(readers.pop(0))

    def change():
        os.chmod(f, 0o600)
        os.utime(f)
        os.truncate(f, 9)
        os.setxattr(f, "user.a", b"1")

    f = f"{here}/{space}/current"
    put(f, b"")
    readers = []
    until = time.monotonic() + 1.5
    join(fork(repeat, replace, f"{f}.0"), fork(repeat, replace, f"{f}.1"),
         fork(repeat, look), fork(repeat, change))


# The mount cannot tell this call from the second attempt of one by path, which must not fail.
def test_attribute_of_an_unlinked_file_is_refused_or_can_be_read(here, space):
    def set_fails(wanted, *arguments):
        with pytest.raises(OSError) as raised:
            os.setxattr(*arguments)
        if raised.value.errno != wanted:
            raise raised.value

    def is_accepted():
        put(f, b"")
        with open(f) as file:
            fd = file.fileno()
            os.unlink(f)
            try:
                os.setxattr(fd, "user.a", b"1")
                os.setxattr(fd, "user.empty", b"")
                os.setxattr(fd, "user.removed", b"2")
                os.removexattr(fd, "user.removed")
                set_fails(errno.EEXIST, fd, "user.a", b"3", os.XATTR_CREATE)
                set_fails(errno.ENODATA, fd, "user.b", b"3", os.XATTR_REPLACE)
                set_fails(errno.ENOSPC, fd, "user.b", b"3" * 4096)
            except OSError as error:
                assert error.errno == errno.ESTALE
                return False
            found = {name: os.getxattr(fd, name) for name in os.listxattr(fd)}
            assert found == {"user.a": b"1", "user.empty": b""}
            fails(errno.ENODATA, os.getxattr, fd, "user.removed")
        return True

    f = f"{here}/{space}/unlinked-with-attribute"
    wait_for(is_accepted)
    put(f, b"")
    assert os.listxattr(f) == []


# A reference without an open file, such as a bind mount, follows the name.
def test_path_descriptor_follows_name(here, space):
    f = f"{here}/{space}/place.{space}"
    put(f, b"old")
    fd = os.open(f, os.O_PATH)
    put(f"{f}.new", b"newer")
    os.rename(f"{f}.new", f)
    for _ in range(2):
        with open(f"/proc/self/fd/{fd}", "rb") as place:
            assert place.read() == b"newer"
        assert os.stat(f"/proc/self/fd/{fd}").st_size == 5
    os.close(fd)


@contextlib.contextmanager
def feed_unread(mount):
    """Stop only the thread that reads the feed of keys/, while it waits for input."""
    seize, interrupt, detach, any_thread = 0x4206, 0x4207, 17, 0x40000000
    ptrace = ctypes.CDLL(None).ptrace
    [task] = [comm.parent for comm in Path(f"/proc/{mount.worker}/task").glob("*/comm")
              if "invalidator" in comm.read_text()]
    thread = int(task.name)
    if ptrace(seize, thread, None, None):
        pytest.skip("needs ptrace")
    wait_for(lambda: ") S " in (task / "stat").read_text(), "an idle thread")
    ptrace(interrupt, thread, None, None)
    os.waitpid(thread, any_thread)
    try:
        yield
    finally:
        ptrace(detach, thread, None, None)


# A mount knows which names are absent from a directory that it has created.
@pytest.mark.parametrize("name", ["file", "implicit/key"])
def test_remote_names_appear_at_once_in_a_new_directory(mount, name):
    mount.wait_until_caching()
    for i in range(10):
        top = mount.path / f"keys/{i}"
        top.mkdir()
        for own in range(20):
            put(top / str(own), b"mine")
        with feed_unread(mount):
            mount.node.api.post("set", {"key": f"{i}/{name}", "value": "theirs"})
            assert (top / name).exists()
        mount.catch_up()
        assert (top / name).exists()


def test_a_silent_feed_does_not_show_that_a_name_is_absent(mount):
    top = mount.wait_until_caching().path / "keys/new"
    top.mkdir()
    with opened(top, os.O_PATH) as fd, mount.node.paused():
        time.sleep(0.2)  # longer than CURRENT_MS, but caching continues
        lookup = subprocess.Popen(["test", "!", "-e", f"/proc/{os.getpid()}/fd/{fd}/name"])
        with pytest.raises(subprocess.TimeoutExpired):
            lookup.wait(0.3)
    assert lookup.wait() == 0


def test_file_can_replace_a_removed_link(here, there, space):
    f = f"{space}/link"
    os.symlink("nowhere", f"{here}/{f}")
    wait_for(lambda: os.path.islink(f"{there}/{f}"), "link")
    os.lstat(f"{here}/{f}")
    os.unlink(f"{there}/{f}")
    wait_for(lambda: not os.path.islink(f"{there}/{f}"), "no link")
    here.catch_up()
    put(f"{here}/{f}", b"file")
    wait_for_content(f"{there}/{f}", b"file")


@needs_mappings
def test_append_follows_a_change_to_a_mapping(here, space):
    f = f"{here}/{space}/log"
    fd = os.open(f, os.O_RDWR | os.O_CREAT | os.O_APPEND)
    os.write(fd, b"a" * 100)
    with mmap.mmap(fd, 100) as m:
        m[0] = ord("b")
    os.write(fd, b"c")
    os.close(fd)
    wait_for_content(f, b"b" + b"a" * 99 + b"c")


def test_implicit_directory_is_distinct_from_a_renamed_one(here):
    here.node.tally("set", "inbox/1", "x")
    wait_for(lambda: os.path.exists(f"{here}/keys/inbox"), "inbox")
    os.rename(f"{here}/keys/inbox", f"{here}/keys/batch")
    os.chdir(f"{here}/keys/batch")
    here.node.tally("set", "inbox/2", "x")
    wait_for(lambda: os.path.exists(f"{here}/keys/inbox/2"), "inbox/2")
    assert os.listdir("../inbox") == ["2"]
    assert os.listdir(".") == ["1"]


def test_making_a_directory_explicit_keeps_a_remote_mode(here, there):
    for i in range(30):
        name = f"keys/private{i}"
        here.node.tally("set", f"{name[5:]}/1", "x")
        wait_for(lambda: os.path.isdir(f"{here}/{name}") and os.path.isdir(f"{there}/{name}"), name)
        os.chmod(f"{here}/{name}", 0o700)
        put(f"{there}/{name}/2", b"")
        assert os.stat(f"{here}/{name}").st_mode & 0o777 == 0o700


def test_each_rewrite_of_an_open_file_is_visible(here, space):
    fd = os.open(f"{here}/{space}/status", os.O_RDWR | os.O_CREAT, 0o644)
    for i in range(5):
        os.ftruncate(fd, 0)
        os.pwrite(fd, b"state %d\n" % i, 0)
        assert cat(f"{here}/{space}/status") == b"state %d\n" % i
        os.pwrite(fd, b"S", 0)
        assert cat(f"{here}/{space}/status") == b"State %d\n" % i
    os.close(fd)


def test_two_mounts_do_not_undo_each_others_writes(here, there, space):
    put(f"{here}/{space}/held", b"......")
    wait_for_content(f"{there}/{space}/held", b"......")
    fds = [os.open(f"{m}/{space}/held", os.O_RDWR) for m in (here, there)]
    for i in range(4):
        os.pwrite(fds[i % 2], b"%d" % i, i)
    for fd in fds:
        os.close(fd)
    wait_for_content(f"{here}/{space}/held", b"0123..")


def test_seek_end_includes_the_writes_of_another_process(here, space):
    put(f"{here}/{space}/end", b"")
    writer = subprocess.Popen(
        ["sh", "-c", "exec 3<>$0; echo one >&3; echo two >&3; echo; read x", f"{here}/{space}/end"],
        stdin=subprocess.PIPE, stdout=subprocess.PIPE)
    fd = os.open(f"{here}/{space}/end", os.O_RDWR)
    writer.stdout.readline()
    assert os.lseek(fd, 0, os.SEEK_END) == 8
    os.write(fd, b"three\n")
    os.close(fd)
    writer.communicate(b"\n")
    wait_for_content(f"{here}/{space}/end", b"one\ntwo\nthree\n")


def test_creating_files_does_not_recreate_a_renamed_directory(here, there, space):
    where = f"{here}/{space}/busy"
    for mount in (here, there):
        os.mkdir(where)
        os.mkdir(f"{where}/now")
        wait_for(lambda: os.path.isdir(f"{there}/{space}/busy/now"), "now")
        maker = subprocess.Popen(
            ["sh", "-c", 'while echo x >"$0/$((n += 1))"; do :; done', f"{where}/now"],
            stderr=subprocess.DEVNULL)
        wait_for(lambda: len(os.listdir(f"{where}/now")) > 3, "files")
        os.rename(f"{mount}/{space}/busy/now", f"{mount}/{space}/busy/old")
        maker.wait()
        assert os.listdir(where) == ["old"], os.listdir(where)
        run("rm", "-r", where)


def test_working_directory_follows_remote_renames(here, there, space):
    for move in (lambda at: os.rename(f"{at}/a/b", f"{at}/a/c"),
                 lambda at: os.rename(f"{at}/a", f"{at}/d"),
                 lambda at: (os.rename(f"{at}/a/b", f"{at}/b"), os.mkdir(f"{at}/a/b"))):
        os.makedirs(f"{here}/{space}/cwd/a/b/sub")
        put(f"{here}/{space}/cwd/a/b/f", b"x")
        wait_for(lambda: os.path.exists(f"{there}/{space}/cwd/a/b/f"), "b")
        os.chdir(f"{here}/{space}/cwd/a/b")
        fd = os.open(".", os.O_RDONLY)
        inode = os.stat(".").st_ino
        move(f"{there}/{space}/cwd")
        assert sorted(os.listdir(".")) == ["f", "sub"]
        assert sorted(os.listdir(fd)) == ["f", "sub"]
        assert os.stat(".").st_ino == inode
        assert cat("f") == b"x"
        put("g", b"new")
        os.rename("g", "sub/g")
        os.unlink("f")
        assert os.listdir("..") and os.listdir("sub") == ["g"]
        os.close(fd)
        os.chdir("/")
        run("rm", "-r", f"{there}/{space}/cwd")
        wait_for(lambda: not os.path.exists(f"{here}/{space}/cwd"), "the end")


def test_removed_working_directory_is_empty_and_stays_so(here, there, space):
    os.makedirs(f"{here}/{space}/lost/a")
    wait_for(lambda: os.path.exists(f"{there}/{space}/lost/a"), "a")
    os.chdir(f"{here}/{space}/lost/a")
    os.rmdir(f"{there}/{space}/lost/a")
    wait_for(lambda: not os.path.exists(f"{here}/{space}/lost/a"), "the end")
    for _ in range(2):
        assert os.listdir(".") == [] and os.stat(".").st_nlink == 0
        for make in (lambda: put("f", b""), lambda: os.mkdir("d"), lambda: os.stat("f")):
            fails(errno.ENOENT, make)
    os.chdir("..")
    assert os.listdir(".") == []


def test_path_is_resolved_by_its_current_names(here, there, space):
    top = f"{here}/{space}/replaced"
    os.makedirs(f"{top}/d")
    os.mkdir(f"{top}/e")
    put(f"{top}/d/x", b"old")
    wait_for(lambda: cat(f"{there}/{space}/replaced/d/x") == b"old", "x")
    os.listdir(f"{top}/e")
    os.chdir(f"{there}/{space}/replaced")
    for name in "e", "d":
        os.mkdir("new")
        put("new/x", b"new")
        os.rename(name, f"{name}.old")
        os.rename("new", name)
    here.catch_up()
    os.stat(f"{top}/e")
    put(f"{top}/d/x", b"here")
    wait_for_content(f"{there}/{space}/replaced/d/x", b"here")
    assert cat(f"{top}/d.old/x") == b"old"
    os.chdir("/")
    run("rm", "-r", top)


def test_recreated_directory_does_not_appear_missing(here, there, space):
    for i in range(4):
        name = f"{space}/again{i}"
        os.mkdir(f"{there}/{name}")
        wait_for(lambda: os.path.isdir(f"{here}/{name}"), name)
        os.path.exists(f"{here}/{name}/none")
        os.rmdir(f"{there}/{name}")
        os.mkdir(f"{there}/{name}")
        put(f"{there}/{name}.done", b"")
        wait_for(lambda: os.path.exists(f"{here}/{name}.done"), "done")
        assert os.path.isdir(f"{here}/{name}")


def test_new_file_stays_readable_without_its_name(here, there, space):
    for take in os.unlink, lambda name: os.rename(name, f"{name}.2"):
        name = f"{space}/taken"
        fd = os.open(f"{here}/{name}", os.O_RDWR | os.O_CREAT)
        os.write(fd, b"hello")
        os.fsync(fd)
        wait_for_content(f"{there}/{name}", b"hello")
        take(f"{there}/{name}")
        here.catch_up()
        assert subprocess.run(["test", "-e", f"{here}/{name}"]).returncode == 1
        assert os.pread(fd, 9, 0) == b"hello"
        os.close(fd)


def test_unlinked_file_can_be_opened_through_proc(here, space):
    fd = os.open(f"{here}/{space}/mine", os.O_RDWR | os.O_CREAT)
    os.write(fd, b"hello")
    os.unlink(f"{here}/{space}/mine")
    assert cat(f"/proc/{os.getpid()}/fd/{fd}") == b"hello"
    os.close(fd)


def test_open_directory_never_appears_empty_during_renames(here, there, space):
    def move():
        for i in range(100):
            os.rename(f"{there}/{space}/listed/{i}", f"{there}/{space}/listed/{i + 1}")
            time.sleep(0.01)

    top = f"{here}/{space}/listed"
    os.makedirs(f"{top}/0")
    put(f"{top}/0/f", b"x")
    wait_for(lambda: os.path.exists(f"{there}/{space}/listed/0/f"), "f")
    fd = os.open(f"{top}/0", os.O_RDONLY)
    mover = fork(move)
    while is_running(mover):
        assert os.listdir(fd) == ["f"]
    join(mover)
    os.close(fd)
    run("rm", "-r", top)


def switch_releases(top, how, reads):
    os.chdir(top)
    switches = 0
    while (switches := switches + 1) <= 100 or reads.value <= 10:
        if how == "exchange":
            exchange("cur", "new")
        else:
            os.rename("cur", "old")
            os.rename("new", "cur")
            os.rename("old", "new")
        time.sleep(0.01)


def test_reads_stay_in_an_open_directory_whose_name_is_reused(here, there, space):
    top = f"{here}/{space}/release"
    for d in "cur", "new":
        os.makedirs(f"{top}/{d}/sub")
        put(f"{top}/{d}/a", d.encode())
        put(f"{top}/{d}/sub/b", d.encode())
    wait_for(lambda: os.path.exists(f"{there}/{space}/release/new/sub/b"), "b")

    def read(name, fd):
        try:
            f = os.open(name, os.O_RDONLY, dir_fd=fd)
        except OSError as e:
            with open(f"{here}/ctl/last_error") as last:
                pytest.fail(f"{e}: {last.read()}")
        try:
            return os.read(f, 10)
        finally:
            os.close(f)

    for how in "exchange", "rename":
        reads = multiprocessing.RawValue("i")
        mover = fork(switch_releases, f"{there}/{space}/release", how, reads)
        while is_running(mover):
            try:
                fd = os.open(f"{top}/cur", os.O_RDONLY | os.O_DIRECTORY)
            except FileNotFoundError:
                assert how == "rename"
                continue
            a, b = read("a", fd), read("sub/b", fd)
            assert a == b == read("a", fd), (a, b)
            os.close(fd)
            reads.value += 1
        join(mover)
    run("rm", "-r", top)


def test_open_file_does_not_redirect_paths_to_an_old_release(here, there, space):
    for how, old in ("rename", "old"), ("exchange", "new"):
        top = f"{space}/{how}d"
        for d in "cur", "new":
            os.makedirs(f"{there}/{top}/{d}")
            for f in "read", "written", "removed":
                put(f"{there}/{top}/{d}/{f}", d.encode())
        put(f"{there}/{top}/cur/log", b"")
        wait_for(lambda: os.path.exists(f"{here}/{top}/cur/log"), "log")
        log = os.open(f"{here}/{top}/cur/log", os.O_WRONLY | os.O_APPEND)
        os.stat(f"{here}/{top}/cur/read")
        put(f"{here}/{top}/cur/written", b"cur")
        put(f"{here}/{top}/cur/removed", b"cur")
        if how == "rename":
            os.rename(f"{there}/{top}/cur", f"{there}/{top}/old")
            os.rename(f"{there}/{top}/new", f"{there}/{top}/cur")
        else:
            exchange(f"{there}/{top}/cur", f"{there}/{top}/new")
        here.catch_up()
        os.write(log, b"line")
        os.fsync(log)
        put(f"{here}/{top}/cur/written", b"here")
        os.unlink(f"{here}/{top}/cur/removed")
        put(f"{here}/{top}/cur/made", b"")
        assert cat(f"{here}/{top}/cur/read") == b"new", how
        assert sorted(os.listdir(f"{here}/{top}/cur")) == ["made", "read", "written"], how
        wait_for_content(f"{there}/{top}/cur/written", b"here")
        wait_for(lambda: os.path.exists(f"{there}/{top}/cur/made"), "made")
        assert cat(f"{there}/{top}/{old}/written") == b"cur", how
        assert cat(f"{there}/{top}/{old}/removed") == b"cur", how
        assert not os.path.exists(f"{there}/{top}/{old}/made"), how
        os.close(log)


def test_pending_creation_fails_if_its_directory_is_removed(here, there):
    space = "keys"
    os.mkdir(f"{here}/{space}/below")
    wait_for(lambda: os.path.isdir(f"{there}/{space}/below"), "below")
    f = os.open(f"{here}/{space}/below/f", os.O_WRONLY | os.O_CREAT | os.O_TRUNC)
    os.rmdir(f"{there}/{space}/below")
    with pytest.raises(OSError):
        os.write(f, b"x" * 5000)
        os.fsync(f)
    with contextlib.suppress(OSError):
        os.close(f)
    assert not os.path.exists(f"{there}/{space}/below")
